package transfers

import (
	"strings"
	"testing"
)

// Released versions have stored these causes with their unsent studies.
func TestAdviseOnTimeLimit_RecognizesStoredCauses(t *testing.T) {
	for stored, want := range map[string]string{
		"the token expired during the upload":                                   "tokens that last longer",
		"the upload was cut off after 60 s, possibly by a gateway's time limit": "raise the time limit",
	} {
		if got := AdviseOnTimeLimit(stored); !strings.Contains(got, want) {
			t.Errorf("the advice for %q is %q", stored, got)
		}
	}
}
