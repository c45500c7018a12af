package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
)

func withFailedUpload(side string, age time.Duration) func(*site) {
	return func(s *site) {
		s.server.LastFailedUpload = &transfers.Failure{Time: time.Now().Add(-age), RequestID: "1", Side: side, Cause: "it failed", Advice: "ask them"}
	}
}

func TestAssess_GivesEachServerOneState(t *testing.T) {
	type changes = []func(*site)
	for name, c := range map[string]struct {
		changes changes
		want    ServerState
	}{
		"a working server":        {nil, StateSending},
		"nothing was sent":        {changes{func(s *site) { s.server.LastSent = "" }}, StateUnknown},
		"an upload arrived since": {changes{withFailedUpload(problem.SideArchive, time.Hour)}, StateSending},
		"a rejection":             {changes{withFailedUpload(problem.SideArchive, 0)}, StateLastFailed},
		"a disconnect":            {changes{withFailedUpload(problem.SideCaller, 0)}, StateLastFailed},
		"the token is back":       {changes{withFailedUpload(problem.SideToken, 0)}, StateLastFailed},
		"an outage":               {changes{withFailedUpload(problem.SideArchive, 0), withArchiveDown, listed(1, 5)}, StateStopped},
		"one study keeps failing": {changes{withStuckStudy}, StateKeepsFailing},
		"and queries fail too":    {changes{withStuckStudy, withArchiveDown, func(s *site) { s.server.Archive.QueriesOnly = true }}, StateQueriesFail},
		"and no token is renewed": {changes{withStuckStudy, withoutToken, func(s *site) { s.server.TokenValid = true }}, StateAtRisk},
		"a backlog is being sent": {changes{unlisted(2, 5)}, StateCatchingUp},
	} {
		a := newSite(c.changes...).assess()
		wantEqual(t, name, a.Servers[0].State, c.want)
		hasNotice := slices.ContainsFunc(a.Notices, func(n Notice) bool { return n.Kind == NoticeLastFailed && !n.Degrades })
		wantEqual(t, name+": the notice", hasNotice, c.want == StateLastFailed)
	}
}

func TestAssess_DoesNotContradictTheAdviceToAwaitARetry(t *testing.T) {
	notices := newSite(withFailedUpload(problem.SideCaller, 0), unlisted(2, 5)).assess().Notices
	if len(notices) != 2 || !notices[1].NoAction || !strings.HasPrefix(notices[0].Advice, "if that happens again") {
		t.Error(notices)
	}
}

func TestStatus_HasOtherNoticesOnlyForWhatTheSituationLacks(t *testing.T) {
	for isAlone, want := range map[bool]int{true: 1, false: 2} {
		s := Status{Backend: BackendStatus{State: "alone"}, Situation: []Notice{{Kind: NoticePeerOffline}}}
		s.Degrade("the file is missing; it was there", "restore it")
		s.AddSharingProblem("gossip", isAlone)
		if s.Status != Degraded || len(s.Reasons) != 2 || len(s.OtherNotices) != want || s.OtherNotices[0].Advice != "restore it" || s.OtherNotices[0].Level != LevelWarning {
			t.Errorf("%+v", s)
		}
	}
}
