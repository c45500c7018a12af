package report

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/diagnosis"
)

func TestMembersAndWatch_DescribeTheSendingStateInWords(t *testing.T) {
	t.Parallel()
	var members strings.Builder
	view := &diagnosis.ClusterStatus{Enabled: true, Joined: true, Members: []diagnosis.MemberStatus{{Name: "orthanc-1", Sending: diagnosis.SendingAtRisk}}}
	if err := PrintMembers(&members, []MembersResult{{ClusterStatus: view}}); err != nil {
		t.Fatal(err)
	}
	status := new(diagnosis.Status)
	if err := json.Unmarshal([]byte(`{"sending": {"state": "at_risk"}}`), status); err != nil {
		t.Fatal(err)
	}
	for _, out := range []string{members.String(), watchView{}.summaryColumns(StatusResult{Status: status})[0]} {
		if !strings.Contains(out, "will fail soon") || strings.Contains(out, "at_risk") {
			t.Error(out)
		}
	}
}

func TestWatch_SaysWhyAnInstanceIsIdle(t *testing.T) {
	t.Parallel()
	if got := (watchView{lastResponseAt: map[string]time.Time{}}).render([]StatusResult{{URL: "a", Status: &diagnosis.Status{Status: diagnosis.Idle, Reasons: []string{"no section"}}}}); !strings.Contains(got, "\na:\n  no section\n") {
		t.Errorf("watch shows of an idle instance\n%s", got)
	}
}

func TestWatch_ShowsTheSituationInsteadOfTheSummary(t *testing.T) {
	t.Parallel()
	status := &diagnosis.Status{
		Sending:   &diagnosis.SendingSummary{State: diagnosis.SendingStopped, Text: "A summary."},
		Situation: []diagnosis.Notice{{Text: "2 studies are waiting.", Advice: "ask the operator"}, {Text: "No study is waiting for research."}},
	}
	got := (watchView{lastResponseAt: map[string]time.Time{}}).render([]StatusResult{{URL: "a", Status: status}})
	if !strings.HasSuffix(got, "\na:\n  2 studies are waiting; ask the operator\n\na:\n  No study is waiting for research\n") || strings.Contains(got, "A summary") {
		t.Error(got)
	}
}
