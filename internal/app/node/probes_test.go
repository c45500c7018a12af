package node

import (
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/diagnosis"
)

func TestDoctor_LeavesNoAlarmAfterAnOutage(t *testing.T) {
	t.Parallel()
	for setting, afterTest := range map[string]diagnosis.Health{"Url": diagnosis.Degraded, "TokenEndpoint": diagnosis.Unhealthy} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			n, _ := startNode(t, newDoctorEnv(t, envFault{}).sectionWith(map[string]any{setting: "http://" + closedAddr(t)}))
			for range 2 {
				if report := n.doctor.RunChecks(t.Context()); report.OK {
					t.Error("the doctor has missed the outage")
				}
				if status := n.status(t.Context()); status.Status != diagnosis.Healthy || status.Sending.State != diagnosis.SendingUnknown {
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
	if status := n.status(t.Context()); status.Status != diagnosis.Unhealthy {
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

func TestDoctor_AssessesAfterTheSlowestProbe(t *testing.T) {
	t.Parallel()
	s := newTransferScenario(t, nil)
	s.archiveHandler.Store(&abortConnection)
	s.sendStudies(1)
	if s.n.assess(t.Context()).Servers[0].Problem == nil {
		t.Fatal("the failed upload has raised no alarm")
	}
	slow := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		<-time.After(200 * time.Millisecond) // The checks that send no probe are ready long before.
		w.WriteHeader(http.StatusNoContent)
	})
	s.archiveHandler.Store(&slow)
	if report := s.n.doctor.RunChecks(t.Context()); !report.OK {
		t.Errorf("the doctor reports the outage that its probe has ended: %+v", report)
	}
}

// The test counts the allocations of the whole process, so it must not run in parallel with others.
func TestDoctor_CostOfAServerDoesNotGrowWithTheirNumber(t *testing.T) {
	env := newTestEnv(t)
	bytesPerServer := func(count uint64) uint64 {
		section := env.configSection(secretFile(t, oldSecret), nil)
		servers := section["Servers"].(map[string]any)
		for i := range count - 1 {
			servers[fmt.Sprint("copy", i)] = servers["pacs"]
		}
		n, _ := startNode(t, section)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		n.doctor.RunChecks(t.Context())
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / count
	}
	if few, many := bytesPerServer(10), bytesPerServer(200); many > few*3/2 {
		t.Errorf("the doctor allocates %d bytes for each of 10 servers, and %d for each of 200", few, many)
	}
}
