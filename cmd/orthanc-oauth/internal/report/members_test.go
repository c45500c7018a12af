package report

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
)

func TestWatch_CountsNoMembersWithRedisAtATerminal(t *testing.T) {
	instances := []StatusResult{{Status: &diagnosis.Status{Status: diagnosis.Healthy, Backend: diagnosis.BackendStatus{Name: "redis"}, Members: 1}}}
	for width, showsMembers := range map[int]bool{200: false, 0: true} {
		view := watchView{width: width, lastResponseAt: map[string]time.Time{}}
		if screen := view.render(instances); strings.Contains(screen, "MEMBERS") != showsMembers {
			t.Errorf("at width %d:\n%s", width, screen)
		}
	}
}

func TestPrintMembers_JoinsTheErrorsOfSeveralPeers(t *testing.T) {
	view := MembersResult{ClusterStatus: &diagnosis.ClusterStatus{Enabled: true, LastJoinError: "a refuses\nb refuses"}}
	for _, width := range []int{0, 80} {
		var out strings.Builder
		if err := PrintMembers(terminal.Screen{Writer: &out, Width: width}, []MembersResult{view}); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(unwrapped(out.String()), "a refuses; b refuses") {
			t.Errorf("at %d columns:\n%s", width, &out)
		}
	}
}
