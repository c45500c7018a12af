package report

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/app/doctor"
)

func TestConclusion_PointsToNotesAboutTheFleet(t *testing.T) {
	for name, want := range map[string]string{
		doctor.FindingAttention:      "another one needs attention",
		doctor.FindingForwardDiffers: "only some instances forward",
	} {
		result := DoctorResult{Report: new(doctor.Report)}
		result.Groups = []doctor.Group{{Findings: []doctor.Finding{{Name: name, State: doctor.StateNote}}}}
		if got := result.conclusion(); !strings.HasPrefix(got, "No problems found") || !strings.Contains(got, want) {
			t.Errorf("with the note %q, the report ends with %q", name, got)
		}
	}
}
