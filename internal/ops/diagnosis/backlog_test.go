package diagnosis

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
)

func TestUnsentStudy_TellsADroppedStudyFromACancelledOne(t *testing.T) {
	entry := resend.Entry{Server: "my pacs", Study: "a", State: resend.StateHeld, Hold: resend.HoldCancelled}
	cancelled := UnsentStudyOf(entry, ListState{})
	wantEqual(t, "the advice after a cancel", cancelled.Advice, adviceByHold[resend.HoldCancelled])
	wantEqual(t, "dropped after a cancel", cancelled.Dropped, false)

	entry.WasDropped = true
	for held, study := range map[int]string{1: "a", 2: "STUDY"} {
		dropped := UnsentStudyOf(entry, ListState{Server: resend.ServerSummary{Held: resend.Counts{Studies: held}}})
		undo := "orthanc-oauth unsent drop --study " + study + " --undo --server 'my pacs'"
		withhold := "orthanc-oauth unsent drop --study " + study + " --withhold --server 'my pacs'"
		wantEqual(t, "dropped after a drop", dropped.Dropped, true)
		wantEqual(t, "the commands", hint.Join(dropped.Mentions, "|"), undo+"|"+withhold)
		wantEqual(t, "the advice has the undo", strings.Contains(dropped.Advice, undo), true)
	}

	entry.State = resend.StateLost
	wantEqual(t, "the advice after a loss", UnsentStudyOf(entry, ListState{}).Advice, adviceFor(entry).Advice)
}

func TestStatus_NamesTheUndoForAStudyThatADropHolds(t *testing.T) {
	for kind, want := range map[cause.Kind]bool{cause.Dropped: true, cause.BrokenOff: false} {
		advice := adviceOfStatus(withRefusedStudy, func(s *site) { s.unsent.HeldCause = cause.Cause{Kind: kind, Text: "any words"} })
		if strings.Contains(advice, "orthanc-oauth unsent drop --study STUDY --undo --server ") != want {
			t.Errorf("the advice %q should name the undo: %v", advice, want)
		}
	}
}

// fakeBacklog reports fixed data.
type fakeBacklog struct {
	summary      resend.Summary
	capabilities resend.Capabilities
}

func (b *fakeBacklog) Summary() resend.Summary           { return b.summary }
func (b *fakeBacklog) Progress() resend.Progress         { return resend.Progress{} }
func (b *fakeBacklog) Capabilities() resend.Capabilities { return b.capabilities }
