package main

import (
	"cmp"
	"io"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/util/sanitize"
)

func TestCompleteCommands_AddsWhatTheUserHasGiven(t *testing.T) {
	t.Parallel()
	const (
		plugin  = "status --user al --password-file pw --timeout 9s a:1"
		fleet   = "test pacs http://a:1 http://b:1"
		sidecar = "unsent --sidecar=s.json --orthanc http://o:1 --user al --password-file pw"
		remote  = "status --token-file t --orthanc-token-file k --orthanc-token-header api-key http://s:1"
		login   = " --user al --password-file pw"
	)
	for _, c := range []struct{ line, text, want string }{
		{"status", "run @ unsent to see why", "run @ unsent to see why"},
		{plugin, "run @ unsent to see why (see @ doctor).", "run @ unsent" + login + " http://a:1 to see why (see @ doctor" + login + " http://a:1)."},
		{plugin, "@ resend pacs, then @ resend before you restart", "@ resend pacs" + login + " http://a:1, then @ resend" + login + " http://a:1 before you restart"},
		{plugin, "@ unsent drop --force --server 'a b' --study STUDY; done", "@ unsent drop --force --server 'a b' --study STUDY" + login + " http://a:1; done"},
		{plugin, "@ send pacs --since 7d --dry-run, or", "@ send pacs --since 7d --dry-run" + login + " http://a:1, or"},
		{plugin, "@ unsent --sidecar", "@ unsent --sidecar --orthanc http://a:1" + login},
		{fleet, "@ reload; @ verify pacs --since 7d", "@ reload http://a:1 http://b:1; @ verify pacs --since 7d http://a:1, then @ verify pacs --since 7d http://b:1"},
		{sidecar, "@ resend pacs", "@ resend pacs --sidecar=s.json --orthanc http://o:1" + login},
		{sidecar, "@ failures", "@ failures --sidecar=s.json"},
		{sidecar, "@ verify pacs --since 7d", "@ verify pacs --since 7d" + login + " http://o:1"},
		{"test pacs --token-file t --user al --password-file pw http://s:1", "@ failures", "@ failures --token-file t http://s:1"},
		{"resend --orthanc http://o:1", "@ failures", "@ failures --sidecar"},
		{remote, "@ resend", "@ resend --token-file t --orthanc-token-file k --orthanc-token-header api-key http://s:1"},
		{remote, "@ verify pacs", "@ verify pacs --token-file k --token-header api-key"}, // Orthanc must never get the sidecar's token.

		// These are for other machines or addresses, or call no instance.
		{plugin, "run @ status on north, or open the web page there", ""},
		{plugin, "run @ test pacs there; run @ doctor on it", ""},
		{plugin, "an archive says: @ status http://evil:1", ""},
		{plugin, "@ check FILE, @ test --help, @ doctor --pre FILE, because @ adds it to /etc/@/x", ""},
	} {
		root, _ := newRootCommand()
		root.SetOut(io.Discard)
		cmd, args, err := root.Find(strings.Fields(c.line))
		must(t, err)
		must(t, cmd.ParseFlags(args))
		terminal.Connect(cmd, cmd.Flags().Args())
		text := strings.ReplaceAll(c.text, "@", "orthanc-oauth")
		want := strings.ReplaceAll(cmp.Or(c.want, c.text), "@", "orthanc-oauth")
		got := terminal.CompleteCommands(cmd.OutOrStdout(), text)
		if again := terminal.CompleteCommands(cmd.OutOrStdout(), got); got != want || again != want {
			t.Errorf("after %s:\n  got %s\nagain %s\n want %s", c.line, got, again, want)
		}
	}
}

func TestConnect_KeepsATerminalRecognizable(t *testing.T) {
	_, screen := openPTY(t)
	cmd, _, err := rootCommand().Find([]string{"send"})
	must(t, err)
	cmd.SetOut(sanitize.Writer{To: screen})
	terminal.Connect(cmd, nil)
	if !terminal.IsOutputTerminal(cmd) {
		t.Error("send would print its plan twice, and resend would not show its progress")
	}
}
