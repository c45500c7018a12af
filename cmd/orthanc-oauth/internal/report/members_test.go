package report

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/admin"
)

func TestWatch_CountsNoMembersWithRedisAtATerminal(t *testing.T) {
	instances := []StatusResult{{Status: &admin.Status{Status: admin.Healthy, Backend: admin.BackendStatus{Name: "redis"}, Members: 1}}}
	for width, showsMembers := range map[int]bool{200: false, 0: true} {
		view := watchView{width: width, lastResponseAt: map[string]time.Time{}}
		if screen := view.render(instances); strings.Contains(screen, "MEMBERS") != showsMembers {
			t.Errorf("at width %d:\n%s", width, screen)
		}
	}
}
