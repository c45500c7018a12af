package catchup

import (
	"strings"
	"testing"
)

func TestCommand_CoversAWeekAndNeverNeedsQuotes(t *testing.T) {
	for server, want := range map[string]string{"pacs": "pacs", "my pacs": "SERVER", "--all": "SERVER", "": "SERVER"} {
		if got := Command(server); got != "orthanc-oauth verify "+want+" --since 7d" {
			t.Errorf("%q: got %q", server, got)
		}
	}
}

func TestAdvice_LeadsToSendWithoutConsenting(t *testing.T) {
	if got := Advice("pacs"); !strings.Contains(got, "the send command") || strings.Contains(got, "--yes") {
		t.Error(got)
	}
}

// The texts are written out, because later versions of the command must recognize those of released instances.
func TestFindPluginCommand_FindsOnlyAPluginsAdvice(t *testing.T) {
	const (
		command = "orthanc-oauth verify pacs --since 7d"
		rest    = ` to find the missing studies, and send those that belong in this archive; do not use Orthanc's "Resubmit", which skips images`
	)
	for text, want := range map[string]string{
		Advice("pacs"):          command,
		"run " + command + rest: command,
		"run " + command + " on Orthanc's machine" + rest:                "",
		"run " + command + " to find the studies that the archive lacks": "",
	} {
		if got := FindPluginCommand("ask its operator; then " + text); got != want {
			t.Errorf("found %q in %q", got, text)
		}
	}
}
