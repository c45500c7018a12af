package report

import (
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
)

func TestStatus_ReportsNoSharingForAnIsolatedInstance(t *testing.T) {
	t.Parallel()
	servers := []diagnosis.ServerStatus{{Name: "pacs", Sharing: "shared with all"}}
	at := func(url, state string) StatusResult {
		return StatusResult{URL: url, Status: &diagnosis.Status{Backend: diagnosis.BackendStatus{Name: "gossip", State: state}}, Servers: servers}
	}
	if notes := sharingNotes([]StatusResult{at("a", "alone"), at("b", "alone")}); len(notes) != 0 {
		t.Errorf("two that are alone: %q", notes)
	}
	if notes := sharingNotes([]StatusResult{at("a", "ok"), at("b", "ok"), at("c", "alone")}); len(notes) != 1 {
		t.Errorf("two that share: %q", notes)
	}
}

// The troubleshooting guide reads "not asked for yet" as a sign that requests go to another server.
func TestTokenState_TellsAnUnusedServerFromAnIdleOne(t *testing.T) {
	for _, c := range []struct {
		status diagnosis.ServerStatus
		want   string
	}{
		{diagnosis.ServerStatus{}, "not asked for yet"},
		{diagnosis.ServerStatus{HasCachedToken: true}, "none until next use"},
		{diagnosis.ServerStatus{LastSuccess: "2026-01-01T00:00:00Z"}, "none until next use"},
		{diagnosis.ServerStatus{HasCachedToken: true, LastErrorCode: "AUTH-003"}, "none: AUTH-003"},
		{diagnosis.ServerStatus{HasCachedToken: true, TokenValid: true, ExpiresIn: 90}, "valid for 1m30s"},
	} {
		if got := tokenState(c.status); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.status, got, c.want)
		}
	}
}
