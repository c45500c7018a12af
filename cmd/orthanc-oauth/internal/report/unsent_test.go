package report

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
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
		if onScreen, piped := hint.Join(actionsOn(entry), ", "), adviceWithCommand(entry).Advice; onScreen != want || !strings.HasSuffix(piped, want) {
			t.Errorf("want %q, got %q and %q", want, onScreen, piped)
		}
	}
}

// Without its address, a pasted command would drop or send a study of the default Orthanc.
func TestUnsent_EachPipedCommandReachesItsInstance(t *testing.T) {
	for _, state := range []resend.State{resend.StateWaiting, resend.StateHeld, resend.StateLost} {
		var result UnsentResult
		result.URL = "http://pacs-2:8042"
		result.Studies = []unsentStudy{{Server: "pacs", Study: "s", State: state, Advice: "decide"}}
		var out strings.Builder
		if err := PrintUnsent(connected(&out, 0, result.URL, "http://other"), []UnsentResult{result}, false); err != nil {
			t.Fatal(err)
		}
		_, advice, _ := strings.Cut(out.String(), "decide")
		if commands := strings.Count(advice, "orthanc-oauth "); commands == 0 || strings.Count(advice, result.URL) != commands {
			t.Errorf("%s: the advice ends with %q", state, advice)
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

func TestUnsent_OffersNoResendForARemovedServer(t *testing.T) {
	commands := actionsOn(diagnosis.UnsentStudy{Server: "old", Study: "s", State: resend.StateHeld, Hold: resend.HoldServerRemoved})
	if len(commands) != 1 || !strings.Contains(commands[0].String(), "unsent drop") {
		t.Errorf("the commands are %q", commands)
	}
}

func TestUnsent_OffersToDropOnlyTheRejectedImagesOfAStudy(t *testing.T) {
	for hold, want := range map[resend.Hold]string{resend.HoldRefused: "--study STUDY --state held", resend.HoldCancelled: "--study STUDY"} {
		commands := actionsOn(diagnosis.UnsentStudy{Server: "pacs", Study: "s", State: resend.StateHeld, Hold: hold})
		if got := commands[len(commands)-1].String(); got != "orthanc-oauth unsent drop --server pacs "+want {
			t.Errorf("the command for %s is %q", hold, got)
		}
	}
}

func TestUnsent_OffersNoResendThatLeavesAStudyWithheld(t *testing.T) {
	study := diagnosis.UnsentStudyOf(resend.Entry{Server: "pacs", Study: "s", State: resend.StateHeld, Hold: resend.HoldCancelled, WasDropped: true}, diagnosis.ListState{})
	if advice := adviceWithCommand(study).Advice; strings.Contains(advice, "unsent resend") || !strings.Contains(advice, "--study s --undo --server pacs") {
		t.Errorf("the advice is %q, want the undo and no resend", advice)
	}
}
