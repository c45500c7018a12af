package verify

import (
	"strings"
	"testing"
)

func TestWriteSummary_WarnsOfWithheldStudiesIfAnyIsMissing(t *testing.T) {
	for missing, want := range map[int]bool{0: false, 1: true} {
		var report Report
		report.Listed = 1
		report.Missing = missing
		var out strings.Builder
		report.WriteSummary(&out)
		if strings.Contains(out.String(), "withhold") != want {
			t.Errorf("with %d missing studies, the summary is:\n%s", missing, &out)
		}
	}
}
