package doctor

import "testing"

// The doctor command recognizes findings by these texts, also in the reports of other versions.
func TestRecognizedTexts_NeverChange(t *testing.T) {
	for got, released := range map[string]string{
		GroupSharing:              "sharing",
		GroupFleet:                "other instances",
		FindingNotShared:          "tokens",
		FindingOtherSettings:      "configuration",
		FindingAttention:          "attention",
		FindingTooOld:             "too old",
		FindingForwardDiffers:     "forward differs",
		AdviseOnSameSettings("a"): "configure server a on all instances with the same TokenEndpoint, ClientId, client secret, Scope and Audience",
	} {
		if got != released {
			t.Errorf("got %q, but released versions use %q", got, released)
		}
	}
}
