package main

import (
	"encoding/json"
	"io"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// connect returns the output stream of a command line.
func connect(t *testing.T, screen io.Writer, line ...string) io.Writer {
	t.Helper()
	root, _ := newRootCommand()
	root.SetOut(screen)
	cmd, args, err := root.Find(line)
	must(t, err)
	must(t, cmd.ParseFlags(args))
	cmd.SetContext(t.Context())
	terminal.Connect(cmd, cmd.Flags().Args())
	return cmd.OutOrStdout()
}

func TestCommandLines_AddWhatTheUserHasGiven(t *testing.T) {
	t.Parallel()
	const (
		plugin  = "status --user al --password-file pw --timeout 9s a:1"
		fleet   = "test pacs http://a:1 http://b:1"
		sidecar = "unsent --sidecar=s.json --orthanc http://o:1 --user al --password-file pw"
		remote  = "status --token-file t --orthanc-token-file k --orthanc-token-header api-key http://s:1"
		login   = " --user al --password-file pw"
	)
	quote := "'"
	if runtime.GOOS == "windows" {
		quote = `"`
	}
	for _, c := range []struct{ line, command, want string }{
		{"status", "unsent", "unsent"},
		{plugin, "resend pacs", "resend pacs" + login + " http://a:1"},
		{plugin, "unsent drop --force --study STUDY", "unsent drop --force --study STUDY" + login + " http://a:1"},
		{plugin, "verify pacs --anonymized=false", "verify pacs --anonymized=false" + login + " http://a:1"},
		{plugin, "unsent --sidecar", "unsent --sidecar --orthanc http://a:1" + login},
		{fleet, "reload", "reload http://a:1 http://b:1"},
		{fleet, "verify pacs --since 7d", "verify pacs --since 7d http://a:1\northanc-oauth verify pacs --since 7d http://b:1"},
		{sidecar, "resend pacs", "resend pacs --sidecar=s.json --orthanc http://o:1" + login},
		{sidecar, "failures", "failures --sidecar=s.json"},
		{sidecar, "verify pacs --since 7d", "verify pacs --since 7d" + login + " http://o:1"},
		{"test pacs --token-file t --user al --password-file pw http://s:1", "failures", "failures --token-file t http://s:1"},
		{"resend --orthanc http://o:1", "failures", "failures --sidecar"},
		{remote, "resend", "resend --token-file t --orthanc-token-file k --orthanc-token-header api-key http://s:1"},
		{remote, "verify pacs", "verify pacs --token-file k --token-header api-key"}, // Orthanc must never get the sidecar's token.

		// These get no login, and none can run another program.
		{plugin, "status http://other:1", "status http://other:1"},
		{plugin, "check FILE", "check FILE"},
		{plugin, "later;reboot", quote + "later;reboot" + quote},
	} {
		lines := terminal.CommandLines(connect(t, io.Discard, strings.Fields(c.line)...), strings.Fields(c.command))
		if got := strings.Join(lines, "\n"); got != "orthanc-oauth "+c.want {
			t.Errorf("after %s:\n got %s\nwant orthanc-oauth %s", c.line, got, c.want)
		}
	}
}

func TestAdvise_ChangesOnlyTheCommandsThatTheAdviceMentions(t *testing.T) {
	t.Parallel()
	out := connect(t, io.Discard, "status", "a:1")
	advice := hint.Do("{command} finds the rest; {command} ends it; run orthanc-oauth status there", hint.Command{"unsent"}, hint.Command{"unsent", "drop"})
	const want = "orthanc-oauth unsent http://a:1 finds the rest; orthanc-oauth unsent drop http://a:1 ends it; run orthanc-oauth status there"
	if got := terminal.Advise(out, advice); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestTable_LeavesACommandInAUsersTextAsItIs(t *testing.T) {
	t.Parallel()
	var screen strings.Builder
	out := connect(t, &screen, "status", "a:1")
	table := terminal.NewTable(out, "DESCRIPTION")
	table.AddRow("orthanc-oauth test")
	table.AddNote("the archive said: orthanc-oauth status")
	must(t, table.Print())
	terminal.PrintWrapped(out, "", "orthanc-oauth doctor")
	if strings.Contains(screen.String(), "a:1") {
		t.Error(screen.String())
	}
}

func TestAdvise_GivesTheShellEachValueUnchanged(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "bash")
	for _, value := range []string{"Main PACS", "Jo's  'own' list", "山田\u3000太郎's \\", "a\u00a01\u200c", `$HOME "x"; (y), z`} {
		var sent hint.Remedy
		must(t, json.Unmarshal(terminal.IndentedJSON(hint.Do("to end this, run {command} now", hint.Command{"resend", value})), &sent))
		for _, login := range [][]string{nil, {"--user", "jo", "--password-file", value, "http://a:1"}} {
			var screen strings.Builder
			out := connect(t, sanitize.Writer{To: terminal.Screen{Writer: &screen, Width: 12}}, append([]string{"status"}, login...)...)
			terminal.PrintWrapped(out, "", terminal.Advise(out, sent))
			line := regexp.MustCompile(`orthanc-oauth.*`).FindString(screen.String())
			got, err := exec.CommandContext(t.Context(), "bash", "-c", `orthanc-oauth() { printf '%s\n' "$@"; }; `+line).Output()
			if want := strings.Join(append([]string{"resend", value}, login...), "\n") + "\n"; err != nil || string(got) != want {
				t.Errorf("the shell makes %q of %s (%v)", got, screen.String(), err)
			}
		}
	}
}

func TestConnect_KeepsATerminalRecognizable(t *testing.T) {
	_, screen := openPTY(t)
	cmd, _, err := rootCommand().Find([]string{"send"})
	must(t, err)
	cmd.SetOut(sanitize.Writer{To: screen})
	cmd.SetContext(t.Context())
	terminal.Connect(cmd, nil)
	if !terminal.IsOutputTerminal(cmd) {
		t.Error("send would print its plan twice, and resend would not show its progress")
	}
}
