package diagnosis

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/why"
)

func TestAdvice_ForAHeldStudyFollowsTheKindOfItsCause(t *testing.T) {
	cause := why.Cause{Kind: why.OutOfMemory, Text: "any words"}.After("the Url has changed; ")
	entry := UnsentStudyOf(resend.Entry{Server: "pacs", Study: "a", State: resend.StateHeld, Hold: resend.HoldPaused, Cause: cause}, false)
	notices := adviceOfStatus(withRefusedStudy, func(s *site) { s.unsent.HeldCause = cause })
	for _, advice := range []string{entry.Advice, notices} {
		if !strings.Contains(advice, why.OutOfMemory.AdviceIfHeld()) {
			t.Errorf("the advice is %q", advice)
		}
	}
}
