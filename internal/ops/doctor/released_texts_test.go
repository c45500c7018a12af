package doctor

import "testing"

// The doctor command recognizes findings by these texts, also in the reports of other versions.
func TestRecognizedTexts_NeverChange(t *testing.T) {
	for got, released := range map[string]string{
		GroupSharing:          "sharing",
		GroupFleet:            "other instances",
		FindingNotShared:      "tokens",
		FindingOtherSettings:  "configuration",
		FindingAttention:      "attention",
		FindingTooOld:         "too old",
		FindingForwardDiffers: "forward differs",
	} {
		if got != released {
			t.Errorf("got %q, but released versions use %q", got, released)
		}
	}
}
