package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/admin"
)

func TestDoctor_LeavesNoAlarmAfterAnOutage(t *testing.T) {
	t.Parallel()
	for setting, afterTest := range map[string]admin.Health{"Url": admin.Degraded, "TokenEndpoint": admin.Unhealthy} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			n, _ := startNode(t, newDoctorEnv(t, envFault{}).sectionWith(map[string]any{setting: "http://" + closedAddr(t)}))
			for range 2 {
				if report := n.doctor.RunChecks(t.Context()); report.OK {
					t.Error("the doctor has missed the outage")
				}
				if status := n.status(t.Context()); status.Status != admin.Healthy || status.Sending.State != admin.SendingUnknown {
					t.Errorf("after the doctor: %+v", status)
				}
			}
			_, _ = n.Test(t.Context(), "pacs")
			n.doctor.RunChecks(t.Context())
			if status := n.status(t.Context()); status.Status != afterTest {
				t.Errorf("after a test and the doctor: %+v", status)
			}
		})
	}
}

func TestDoctor_LeavesTheAlarmForARefusedSecret(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newDoctorEnv(t, envFault{}).sectionWithRefusal(http.StatusUnauthorized, "invalid_client", "wrong"))
	n.doctor.RunChecks(t.Context())
	if status := n.status(t.Context()); status.Status != admin.Unhealthy {
		t.Errorf("%+v", status)
	}
}

func TestDoctor_ChecksTheLengthOfTheCurrentSecret(t *testing.T) {
	t.Parallel()
	file := secretFile(t, "short")
	n, _ := startNode(t, newTestEnv(t).configSection(file, gossipSettings("here")))
	for _, secret := range []string{"short", strings.Repeat("long", 10), "brief"} {
		writeFile(t, file, secret)
		eventually(t, func() error {
			findings := fmt.Sprint(n.checkConfiguration(t.Context()))
			if strings.Contains(findings, "fewer than 20") != (len(secret) < 20) {
				return fmt.Errorf("with %d characters, the doctor says %s", len(secret), findings)
			}
			return nil
		})
	}
}
