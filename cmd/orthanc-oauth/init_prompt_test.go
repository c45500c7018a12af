package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// At a terminal, init prompts for everything that no flag has set, prompts again after an invalid
// answer, and waits for the steps at the provider.
func TestInit_AsksAtATerminal(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	out, screen, err := runAtTerminal(
		t, programCommand(t, "init", "generic", "--output", n.outputPath()),
		dialogTurn{"Choose a method", "\n"}, dialogTurn{"DICOMweb service, such as", "archive\n"},
		dialogTurn{"--url is not a valid URL", n.archive + "\n"}, dialogTurn{"token endpoint", n.token + "\n"}, dialogTurn{"Client ID", "orthanc\n"},
		dialogTurn{"Scopes", "\n"}, dialogTurn{"Audience", "\n"},
		dialogTurn{"Client secret (not shown): ", initSecret + "\n"},
		dialogTurn{"all instances that share", "\n"}, dialogTurn{"Press Enter", "\n"},
	)
	if err != nil || !strings.Contains(out, "Archive: accepted the token") {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
	if runtime.GOOS != "windows" { // The console of that test is wider.
		wantToFit(t, strings.ReplaceAll(screen, "\r", ""), 80)
	}
	for _, secret := range append(n.idp.Tokens(), initSecret) {
		if strings.Contains(out+screen, secret) {
			t.Errorf("shows %q", secret)
		}
	}
	if text, err := os.ReadFile(filepath.Join(n.dir, "archive.secret")); err != nil || string(text) != initSecret+"\n" {
		t.Errorf("wrote %q, %v", text, err)
	}
}

// Ctrl-C at a question leaves no files behind.
func TestInit_CtrlCLeavesNothing(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	args := []string{"init", "generic", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--client-id", "orthanc"}
	_, screen, err := runAtTerminal(t, programCommand(t, args...), dialogTurn{"Client secret (not shown): ", "half\x03"})
	if err == nil || !strings.Contains(screen, "nothing was written") {
		t.Errorf("%v\n%s", err, screen)
	}
	if left, err := os.ReadDir(n.dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// After Ctrl-C at the last prompt, the configuration is complete and no request has been sent.
func TestInit_CtrlCLeavesTheGrantForLater(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	args := []string{"init", "generic", "--with", "key", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--client-id", "orthanc"}
	out, screen, err := runAtTerminal(t, programCommand(t, args...), dialogTurn{"Press Enter", "\x03"})
	if err != nil || !strings.Contains(out, "not been tested yet") || !strings.Contains(out, `{"keys":[{"use":"sig"`) || len(n.idp.Requests()) != 0 {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
	if got := runCommand(t, "", "check", n.outputPath()); got.code != exitOK {
		t.Errorf("check says %s", got.errOut)
	}
}

// After a wrong secret, the printed command asks for the secret again and keeps the other answers,
// including the date from the last prompt.
func TestInit_WrongSecretAtATerminal(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	out, screen, err := runAtTerminal(
		t, programCommand(t, "init", "keycloak", "--with", "secret", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--peers", "a,b"),
		dialogTurn{"Client ID", "orthanc\n"}, dialogTurn{"Client secret (not shown): ", "canary-a-secret-that-is-wrong\n"},
		dialogTurn{"Press Enter", "3/4/2028\n"}, dialogTurn{"is ambiguous", "2028-04-03\n"},
	)
	written, files := n.readFile("oauth.json"), len(n.snapshot())
	if err == nil || !strings.Contains(written, `"2028-04-03"`) {
		t.Fatalf("%v\n%s\n%s\n%s", err, out, screen, written)
	}
	retry := strings.Fields(strings.NewReplacer("'", "", `"`, "").Replace(printedCommand(t, out, "orthanc-oauth init")))
	out, screen, err = runAtTerminal(t, programCommand(t, retry[1:]...), dialogTurn{"press Enter to keep", initSecret + "\n"})
	if err != nil || n.readFile("oauth.json") != written || len(n.snapshot()) != files {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
}

func TestInit_WarnsAboutAPastDateAtTheLastPrompt(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	out, screen, err := runAtTerminal(
		t, programCommand(t, "init", "keycloak", "--with", "secret", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--peers", "a,b"),
		dialogTurn{"Client ID", "orthanc\n"}, dialogTurn{"Client secret (not shown): ", initSecret + "\n"}, dialogTurn{"Press Enter", "2020-03-31\n"},
	)
	if err != nil || !strings.Contains(screen, "expired on 2020-03-31") {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
}

func TestInit_AcceptsAConfirmationAtTheLastPrompt(t *testing.T) {
	t.Parallel()
	for _, answer := range []string{"y", "ok"} {
		n := newInitEnv(t)
		out, screen, err := runAtTerminal(
			t, programCommand(t, "init", "keycloak", "--with", "secret", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--peers", "a,b"),
			dialogTurn{"Client ID", "orthanc\n"}, dialogTurn{"Client secret (not shown): ", initSecret + "\n"}, dialogTurn{"Press Enter to test", answer + "\n"},
		)
		if err != nil || !strings.Contains(out, "accepted the token") || strings.Contains(n.readFile("oauth.json"), "Expires") {
			t.Errorf("%s: %v\n%s\n%s", answer, err, out, screen)
		}
	}
}

// A client that does not exist yet has no secret, so its steps must come before the secret.
func TestInit_EmptySecretShowsTheStepsAndAsksAgain(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	const command = "kcadm.sh create clients -r REALM -s clientId=orthanc -s publicClient=false -s standardFlowEnabled=false -s serviceAccountsEnabled=true -s clientAuthenticatorType=client-secret"
	out, screen, err := runAtTerminal(
		t, programCommand(t, "init", "keycloak", "--with", "secret", "--output", n.outputPath(), "--url", n.archive, "--token-endpoint", n.token, "--peers", "a,b"),
		dialogTurn{"Client ID", "orthanc\n"}, dialogTurn{"Client secret (not shown): ", "\n"}, dialogTurn{"kcadm.sh create clients", ""},
		dialogTurn{"Client secret (not shown): ", initSecret + "\n"}, dialogTurn{"Press Enter to test", "\n"},
	)
	if err != nil || !strings.Contains(out, "accepted the token") || n.readFile("archive.secret") != initSecret+"\n" {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
	if runtime.GOOS != "windows" && !strings.Contains(screen, command) { // The console of Windows breaks long lines.
		t.Errorf("the command cannot be copied as one line:\n%s", screen)
	}
}
