package node

import (
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/resend"
)

func TestBacklog_DegradesOnlyIfAnOperatorIsNeeded(t *testing.T) {
	t.Parallel()
	aged := func(age time.Duration) resend.Counts {
		return resend.Counts{Studies: 2, OldestAt: time.Now().Add(-age)}
	}
	for want, c := range map[string]struct {
		server resend.ServerSummary
		state  doctor.State
	}{
		"2 studies have not arrived (oldest: 5 min)":  {resend.ServerSummary{Waiting: aged(5 * time.Minute)}, doctor.StateNote},
		"2 studies have not arrived (oldest: 16 min)": {resend.ServerSummary{Waiting: aged(16 * time.Minute)}, doctor.StateFailed},
		"2 unsent studies are held":                   {resend.ServerSummary{Held: aged(0)}, doctor.StateFailed},
		"2 unsent studies are lost":                   {resend.ServerSummary{Lost: aged(0)}, doctor.StateFailed},
		"1 upload job has failed":                     {resend.ServerSummary{Untracked: 1}, doctor.StateNote},
	} {
		summary := resend.Summary{Servers: map[string]resend.ServerSummary{"pacs": c.server, "idle": {}}}
		findings := backlogFindings(summary)
		if len(findings) != 1 || findings[0].State != c.state || !strings.HasPrefix(findings[0].Observed, "server pacs: "+want) {
			t.Errorf("want %q as %s, got %+v", want, c.state, findings)
		}
		if reasons := backlogReasons(summary); (len(reasons) > 0) != (c.state == doctor.StateFailed) {
			t.Errorf("%s: the reasons are %q", want, reasons)
		}
	}
}
