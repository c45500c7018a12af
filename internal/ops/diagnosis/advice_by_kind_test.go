package diagnosis

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
)

func TestAdvice_ForAHeldStudyFollowsTheKindOfItsCause(t *testing.T) {
	reason := cause.Cause{Kind: cause.OutOfMemory, Text: "any words"}.After("the Url has changed; ")
	entry := UnsentStudyOf(resend.Entry{Server: "pacs", Study: "a", State: resend.StateHeld, Hold: resend.HoldPaused, Cause: reason}, ListState{})
	notices := adviceOfStatus(withRefusedStudy, func(s *site) { s.unsent.HeldCause = reason })
	for _, advice := range []string{entry.Advice, notices} {
		if !strings.Contains(advice, cause.OutOfMemory.AdviceIfHeld()) {
			t.Errorf("the advice is %q", advice)
		}
	}
}
