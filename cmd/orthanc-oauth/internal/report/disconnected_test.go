package report

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestReports_NeverCallARespondingInstanceOffline(t *testing.T) {
	for _, c := range []struct {
		name, backend string
		isOffline     bool
	}{
		{"east", "memory", false},
		{"east", "redis", false},
		{"east", "gossip:other", false},
		{"east", "down", true},
		{"south", "gossip", true},
	} {
		for _, width := range []int{0, 80} {
			inPeers := withStatus("gossip "+c.backend, reportOf("north", deadEast("1:01")...), reportOf(c.name))
			discovered := withStatus("gossip "+c.backend, reportOf("north", deadEast("1:01")[1]), reportOf(c.name))
			instances := instancesOf(discovered)
			east := diagnosis.OfflineMember{Name: "east", Since: "2026-12-27T00:00:00Z"}
			instances[0].Status.Situation = []diagnosis.Notice{{Kind: diagnosis.NoticePeerOffline, Level: diagnosis.LevelWarning, Text: east.Describe(diagnosis.Offline), IfRunning: east.Describe(diagnosis.Disconnected), Peers: []doctor.Peer{offlineEast}}}
			for _, out := range []string{printDoctorAt(t, width, inPeers...), printDoctorAt(t, width, discovered...), printStatusAt(t, width, instances)} {
				if strings.Contains(out, "offline") != c.isOffline || strings.Contains(unwrapped(out), "disconnected from gossip") == c.isOffline {
					t.Errorf("%s with %s:\n%s", c.name, c.backend, out)
				}
			}
		}
	}
}
