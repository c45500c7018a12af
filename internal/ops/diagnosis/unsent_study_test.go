package diagnosis

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

func TestUnsentStudyOf_PrintsACommandThatReachesBackToARejectedImage(t *testing.T) {
	held := resend.Entry{Server: "pacs", Study: "a", State: resend.StateHeld, Hold: resend.HoldRefused, Since: time.Now().Add(-30*day - time.Hour)}
	if got := UnsentStudyOf(held, ListState{}).Advice; !strings.Contains(got, "orthanc-oauth verify pacs --since 37d --json") {
		t.Errorf("the advice is %q", got)
	}
}
