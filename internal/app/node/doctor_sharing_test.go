package node

import (
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/testkit/redistest"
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

// Without channels, no message tells an instance of a renewal.
func TestDoctor_ListsTheTokenThatIsInRedisNow(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	server := redistest.Start(t)
	server.Do("ACL", "SETUSER", "default", "resetchannels")
	section := env.configSection(env.secret, redisSettings(server, nil))
	n, _ := startNode(t, section)
	other, _ := startNode(t, section)
	getDoctorReport(t, n)
	renewed, err := other.renewToken(t.Context(), "pacs")
	if err != nil {
		t.Fatal(err)
	}
	report, text := getDoctorReport(t, n)
	if len(report.SharedTokens) != 1 || report.SharedTokens[0].TokenID != renewed.TokenID {
		t.Errorf("got %+v, want the ID %s", report.SharedTokens, renewed.TokenID)
	}
	for _, token := range env.idp.Tokens() {
		if strings.Contains(text, token) {
			t.Error("the report contains a token")
		}
	}
	server.Kill()
	eventually(t, func() error {
		if report, _ := getDoctorReport(t, n); len(report.SharedTokens) > 0 {
			return fmt.Errorf("without Redis, the report lists %+v", report.SharedTokens)
		}
		return nil
	})
}
