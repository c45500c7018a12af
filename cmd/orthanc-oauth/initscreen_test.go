package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestInit_AsksAtATerminal for what no flag has said, again where an answer cannot be,
// and waits for what has to be granted.
func TestInit_AsksAtATerminal(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	out, shown, err := converse(
		t, program(t, "init", "generic", "--output", n.output()),
		turn{"One of these", "\n"}, turn{"DICOMweb service, such as", "archive\n"},
		turn{"--url is not a valid URL", n.archive + "\n"}, turn{"token endpoint", n.token + "\n"}, turn{"Client id", "orthanc\n"},
		turn{"Scopes", "\n"}, turn{"Audience", "\n"},
		turn{"Client secret (not shown): ", initSecret + "\n"},
		turn{"all instances that share", "\n"}, turn{"Press Enter", "\n"},
	)
	if err != nil || !strings.Contains(out, "Archive: accepts the token") {
		t.Errorf("%v\n%s\n%s", err, out, shown)
	}
	for _, secret := range append(n.idp.Tokens(), initSecret) {
		if strings.Contains(out+shown, secret) {
			t.Errorf("shows %q", secret)
		}
	}
	if text, err := os.ReadFile(filepath.Join(n.dir, "archive.secret")); err != nil || string(text) != initSecret+"\n" {
		t.Errorf("wrote %q, %v", text, err)
	}
}

// TestInit_CtrlCLeavesNothing of what was being asked for.
func TestInit_CtrlCLeavesNothing(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	args := []string{"init", "generic", "--output", n.output(), "--url", n.archive, "--token-endpoint", n.token, "--client-id", "orthanc"}
	_, shown, err := converse(t, program(t, args...), turn{"Client secret (not shown): ", "half\x03"})
	if err == nil || !strings.Contains(shown, "nothing was written") {
		t.Errorf("%v\n%s", err, shown)
	}
	if left, err := os.ReadDir(n.dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// TestInit_CtrlCLeavesTheGrantForLater: the file is whole, and nothing was sent.
func TestInit_CtrlCLeavesTheGrantForLater(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	args := []string{"init", "generic", "--with", "key", "--output", n.output(), "--url", n.archive, "--token-endpoint", n.token, "--client-id", "orthanc"}
	out, shown, err := converse(t, program(t, args...), turn{"Press Enter", "\x03"})
	if err != nil || !strings.Contains(out, "Not tried yet") || !strings.Contains(out, `{"keys":[{"use":"sig"`) || len(n.idp.Requests()) != 0 {
		t.Errorf("%v\n%s\n%s", err, out, shown)
	}
	if got := command(t, "", "check", n.output()); got.code != exitOK {
		t.Errorf("check says %s", got.errOut)
	}
}
