package main

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/logtest"
)

// dialogTurn is an expected prompt and the input to type in response.
type dialogTurn struct{ prompt, input string }

// terminalTimeout limits the wait for a program at a terminal. Hashing takes seconds under the race
// detector, and longer on a busy machine.
const terminalTimeout = time.Minute

// runAtTerminal runs a program on a pseudo-terminal and plays the given turns. It returns the
// program's standard output and the text on the terminal.
func runAtTerminal(t *testing.T, cmd *exec.Cmd, turns ...dialogTurn) (stdout, screen string, err error) {
	t.Helper()
	ours, wait := startAtTerminal(t, cmd)
	var output logtest.Buffer
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_, _ = io.Copy(&output, ours) // ends with an error when the terminal is closed
	}()
	read := 0
	joinLines := strings.NewReplacer("\r", "", "\n", "").Replace // A Windows console breaks long lines anywhere.
	for _, turn := range turns {
		eventually(t, func() error {
			prompt := strings.TrimSpace(turn.prompt) // a Windows console moves the cursor instead of printing a final space
			at := strings.Index(joinLines(output.String())[read:], prompt)
			if at < 0 {
				return fmt.Errorf("not asked for %q: %q", turn.prompt, output.String())
			}
			read += at + len(prompt)
			return nil
		})
		_, err := io.WriteString(ours, turn.input)
		must(t, err)
	}
	stdout, err = wait()
	<-closed
	return stdout, output.String(), err
}

func TestHashPassword_DoesNotEchoAtATerminal(t *testing.T) {
	t.Parallel()
	out, screen, err := runAtTerminal(t, programCommand(t, "hash-password", "ann"), dialogTurn{"Password: ", "canary word\n"}, dialogTurn{"again: ", "canary word\n"})
	if err != nil {
		t.Fatalf("%v\n%s", err, screen)
	}
	if strings.Contains(screen, "canary") || !strings.Contains(screen, "Password") {
		t.Errorf("the terminal shows %q", screen)
	}
	if _, err := httpauth.NewUsers([]byte(out)); err != nil {
		t.Errorf("%q is no users file: %v", out, err)
	}
	out, screen, err = runAtTerminal(t, programCommand(t, "hash-password", "ann"), dialogTurn{"Password: ", "canary word\n"}, dialogTurn{"again: ", "canary wodr\n"})
	if err == nil || out != "" || !strings.Contains(screen, "do not match") {
		t.Errorf("two passwords: %v, printed %q, shown %q", err, out, screen)
	}
}

func TestHashPassword_ReadsTheFirstLineOfAPipe(t *testing.T) {
	t.Parallel()
	got := runCommand(t, "canary word\nanother line\n", "hash-password", "ann")
	if got.code != exitOK || got.errOut != "" || !strings.HasPrefix(got.out, "ann:$2y$") {
		t.Errorf("%+v", got)
	}
	for stdin, name := range map[string]string{"": "ann", "\n": "ann", "x": "a:b", "y": "a\nb"} {
		if got := runCommand(t, stdin, "hash-password", name); got.code != exitFailed || got.out != "" {
			t.Errorf("%q %q: %+v", stdin, name, got)
		}
	}
}
