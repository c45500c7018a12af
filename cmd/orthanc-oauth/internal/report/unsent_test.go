package report

import (
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/resend"
)

func TestUnsent_NamesACommandThatSelectsALostEntry(t *testing.T) {
	for selection, entry := range map[string]diagnosis.UnsentStudy{
		"--server unknown --study unknown": {},
		"--server pacs --study unknown":    {Server: "pacs"},
		"--study STUDY":                    {Server: "pacs", Study: "s"},
	} {
		entry.State = resend.StateLost
		entry.Advice = "check the archive"
		want := "orthanc-oauth unsent acknowledge " + selection
		if onScreen, piped := commandsFor(entry), adviceWithCommand(entry); !slices.Equal(onScreen, []string{want}) || !strings.Contains(piped, want) {
			t.Errorf("want %q, got %q and %q", want, onScreen, piped)
		}
	}
}

func TestUnsent_DoesNotCallAnIncompleteListEmpty(t *testing.T) {
	var result UnsentResult
	result.Situation = []diagnosis.Notice{{Kind: diagnosis.NoticeListIncomplete, Servers: []string{"pacs"}, Text: "The list is incomplete."}}
	var out strings.Builder
	if err := PrintUnsent(&out, []UnsentResult{result}, false); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); !strings.Contains(text, "unknown") || !strings.Contains(text, "incomplete") || strings.Contains(text, "no failed job") {
		t.Errorf("the output is\n%s", text)
	}
}
