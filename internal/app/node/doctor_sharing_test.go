package node

import (
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/doctor"
)

// The test changes Version while the other member starts, so it must not run in parallel.
func TestDoctor_DoesNotBlameTheSettingsOfAnotherVersion(t *testing.T) {
	env, ownVersion := newDoctorEnv(t, envFault{}), Version
	t.Cleanup(func() { Version = ownVersion })
	Version = "0.9.0"
	section := env.joinDifferentMember(t, "Scope", "another")
	Version = ownVersion
	n, _ := startNode(t, section)
	eventually(t, func() error {
		report := n.doctor.RunChecks(t.Context())
		for _, group := range report.Groups {
			for _, f := range group.Findings {
				if f.Name == "configuration" && f.State == doctor.StateNote && strings.Contains(f.Observed, "runs version 0.9.0") {
					return nil
				}
			}
		}
		return fmt.Errorf("no note about the member of another version in %+v", report)
	})
}
