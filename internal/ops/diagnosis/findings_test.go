package diagnosis

import (
	"slices"
	"testing"

	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/doctor"
)

func TestForwardFindings_SayTurnedOffOnlyIfNoServerHasForward(t *testing.T) {
	for _, hasForward := range []bool{true, false} {
		servers := []ServerStatus{workingServer("pacs"), workingServer("research")}
		if hasForward {
			servers[0].Forward = StatusOfForwarding(forward.Status{IsWorking: true, HasForwarded: true})
		}
		backlog := &fakeBacklog{capabilities: resend.Capabilities{Known: true, TracksFailedJobs: true}}
		backlog.summary.Servers = map[string]resend.ServerSummary{"pacs": {Held: studiesSince(1, 5)}}
		findings := ForwardFindings(Assess(backlog, Fleet{}, func() []ServerStatus { return servers }))
		if isOff := slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.IsOff }); isOff == hasForward {
			t.Errorf("Forward is %t for one server: got %+v", hasForward, findings)
		}
	}
}
