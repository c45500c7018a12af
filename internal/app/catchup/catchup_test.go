package catchup

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCommand_CoversAWeekBeforeTheFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
		for advice, want := range map[Advice]string{
			{Server: "pacs"}: "pacs --since 7d",
			{Server: "pacs", FailedAt: ago(time.Hour)}:      "pacs --since 7d",
			{Server: "pacs", FailedAt: ago(80 * time.Hour)}: "pacs --since 10d",
			{Server: "pacs", FailedAt: ago(-30 * day)}:      "pacs --since 7d", // The instance's clock is ahead.
			{Server: "my pacs"}:                             "SERVER --since 7d",
			{Server: "--all"}:                               "SERVER --since 7d",
			{}:                                              "SERVER --since 7d",
		} {
			if got := advice.Command(); got != "orthanc-oauth verify "+want {
				t.Errorf("%#v: got %q, want %q", advice, got, want)
			}
		}
	})
}

// The texts are written out, because later versions of the command must recognize those of released instances.
func TestFind_TellsAPluginsAdviceFromASidecars(t *testing.T) {
	const (
		command = "orthanc-oauth verify pacs --since 7d"
		rest    = ` to find the missing studies, and send those that belong in this archive; do not use Orthanc's "Resubmit", which skips images`
	)
	for _, c := range []struct {
		advice            Advice
		text, wantCommand string
	}{
		{Advice{Server: "pacs"}, "run " + command + rest, command},
		{Advice{Server: "pacs", IsForSidecar: true}, "run " + command + " on Orthanc's machine" + rest, ""},
	} {
		sentence := "ask its operator; then " + c.text + "; this message clears later"
		if c.advice.String() != c.text || Find(sentence) != c.text || FindPluginCommand(sentence) != c.wantCommand {
			t.Errorf("the advice is %q; found %q with the command %q", c.advice, Find(sentence), FindPluginCommand(sentence))
		}
	}
	other := "run " + command + " to find the studies that the archive lacks; then acknowledge this entry"
	if Find(other) != "" || FindPluginCommand(other) != "" {
		t.Errorf("%q counts as the advice", other)
	}
}
