package main

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
)

// turn is what a terminal shows, and what somebody types then.
type turn struct{ asked, typed string }

// converse runs a program at a terminal, and returns what it printed and what the
// terminal showed.
func converse(t *testing.T, cmd *exec.Cmd, turns ...turn) (stdout, screen string, err error) {
	t.Helper()
	ours, theirs := terminal(t)
	var out strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = theirs, &out, theirs
	must(t, cmd.Start())
	var shown syncBuffer
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_, _ = io.Copy(&shown, ours) // ends with an error when the terminal is closed
	}()
	read := 0
	for _, turn := range turns {
		eventually(t, func() error {
			at := strings.Index(shown.String()[read:], turn.asked)
			if at < 0 {
				return fmt.Errorf("not asked for %q: %q", turn.asked, shown.String())
			}
			read += at + len(turn.asked)
			return nil
		})
		_, err := io.WriteString(ours, turn.typed)
		must(t, err)
	}
	// Hashing takes seconds under the race detector, and longer beside other packages.
	timer := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	err = cmd.Wait()
	theirs.Close()
	<-closed
	return out.String(), shown.String(), err
}

func TestHashPassword_DoesNotEchoAtATerminal(t *testing.T) {
	t.Parallel()
	out, screen, err := converse(t, program(t, "hash-password", "ann"), turn{"Password: ", "canary word\n"}, turn{"again: ", "canary word\n"})
	if err != nil {
		t.Fatalf("%v\n%s", err, screen)
	}
	if strings.Contains(screen, "canary") || !strings.Contains(screen, "Password") {
		t.Errorf("the terminal shows %q", screen)
	}
	if _, err := httpauth.NewUsers([]byte(out)); err != nil {
		t.Errorf("%q is no users file: %v", out, err)
	}
	out, screen, err = converse(t, program(t, "hash-password", "ann"), turn{"Password: ", "canary word\n"}, turn{"again: ", "canary wodr\n"})
	if err == nil || out != "" || !strings.Contains(screen, "differ") {
		t.Errorf("two passwords: %v, printed %q, shown %q", err, out, screen)
	}
}

func TestHashPassword_ReadsTheFirstLineOfAPipe(t *testing.T) {
	t.Parallel()
	got := command(t, "canary word\nanother line\n", "hash-password", "ann")
	if got.code != exitOK || got.errOut != "" || !strings.HasPrefix(got.out, "ann:$2y$") {
		t.Errorf("%+v", got)
	}
	for stdin, name := range map[string]string{"": "ann", "\n": "ann", "x": "a:b", "y": "a\nb"} {
		if got := command(t, stdin, "hash-password", name); got.code != exitFailed || got.out != "" {
			t.Errorf("%q %q: %+v", stdin, name, got)
		}
	}
}
