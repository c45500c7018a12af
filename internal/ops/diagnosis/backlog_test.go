package diagnosis

import (
	"testing"

	"orthanc-oauth/internal/delivery/resend"
)

func TestAdviceFor_TellsADroppedStudyFromACancelledOne(t *testing.T) {
	entry := resend.Entry{State: resend.StateHeld, Hold: resend.HoldCancelled}
	wantEqual(t, "after a cancel", adviceFor(entry).Advice, adviceByHold[resend.HoldCancelled])
	entry.WasDropped = true
	wantEqual(t, "after a drop", adviceFor(entry).Advice, adviceOnDropped)
}

// fakeBacklog reports fixed data.
type fakeBacklog struct {
	summary      resend.Summary
	capabilities resend.Capabilities
}

func (b *fakeBacklog) Summary() resend.Summary           { return b.summary }
func (b *fakeBacklog) Progress() resend.Progress         { return resend.Progress{} }
func (b *fakeBacklog) Capabilities() resend.Capabilities { return b.capabilities }
