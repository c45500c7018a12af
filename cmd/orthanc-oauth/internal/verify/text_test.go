package verify

import (
	"strings"
	"testing"
)

// Just after a crash, the missing studies are the newest ones, and a clean result would end the search for them.
func TestWriteSummary_SaysToRepeatOnlyIfStudiesAreNotYetStable(t *testing.T) {
	for unstable, isAdvised := range map[int]bool{0: false, 2: true} {
		var summary strings.Builder
		(&Report{Selected: 3, Unstable: unstable}).WriteSummary(&summary)
		if strings.Contains(summary.String(), "StableAge") != isAdvised {
			t.Errorf("with %d unstable studies, the summary is:\n%s", unstable, &summary)
		}
	}
}
