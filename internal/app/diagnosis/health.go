package diagnosis

import (
	"cmp"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/resend/upload"
	"orthanc-oauth/tokens"
)

// This file decides the health of an instance, and lists the reasons.

// Degrade lowers the health because of a problem that has no notice in Situation. The advice may be empty.
func (s *Status) Degrade(health Health, text, advice string) {
	s.addOther(health, Notice{Kind: NoticeOther, Text: text, Advice: advice}, strings.TrimSuffix(text+"; "+advice, "; "))
}

// addOther adds a reason that appears neither as a server's Problem nor in Backlog, and the notice for it.
func (s *Status) addOther(health Health, n Notice, reason string) {
	if slices.Contains(s.OtherReasons, reason) {
		return
	}
	s.addReason(health, reason)
	s.OtherReasons = append(s.OtherReasons, reason)
	if slices.ContainsFunc(s.Situation, func(shown Notice) bool { return slices.Contains(shown.Reasons, reason) }) {
		return
	}
	n.Level = LevelWarning
	if health == Unhealthy {
		n.Level = LevelError
	}
	n.Text = asSentence(n.Text)
	s.OtherNotices = append(s.OtherNotices, n)
}

// addReason adds a reason, and lowers the health unless that is already the lowest.
func (s *Status) addReason(health Health, reason string) {
	if s.Status != Unhealthy {
		s.Status = health
	}
	if !slices.Contains(s.Reasons, reason) {
		s.Reasons = append(s.Reasons, reason)
	}
}

// AddHostProblem records that the host cannot send any image.
func (s *Status) AddHostProblem(cause, fix string) {
	s.Situation = slices.Insert(s.Situation, 0, Notice{
		Kind: NoticeCannotSend, Level: LevelError, Text: s.Sending.Text, Advice: fix, Reasons: []string{cause + "; " + fix},
	})
	s.Degrade(Degraded, cause, fix)
}

// AddSharingProblem records the problem of the backend. If this instance is alone because its peers have gone,
// the notice that names them stands for that reason, so that a report does not say it twice.
func (s *Status) AddSharingProblem(backend string, isAlone bool) {
	s.Backend.Summary = strings.TrimSuffix(backend+": "+s.Backend.State+"; "+s.Backend.Reason, "; ")
	i := slices.IndexFunc(s.Situation, func(n Notice) bool { return n.Kind == NoticePeerOffline || n.Kind == NoticePeerMissing })
	if i >= 0 && isAlone {
		const effect = " No other instance is left to share tokens with."
		n := &s.Situation[i]
		n.IfRunning = cmp.Or(n.IfRunning, n.Text) + effect
		n.Text += effect
		n.Reasons = []string{s.Backend.Summary}
	}
	text := "token sharing through " + backend + " has a problem. " + Capitalize(cmp.Or(s.Backend.Reason, s.Backend.State))
	s.addOther(Degraded, Notice{Kind: NoticeSharing, Text: text}, s.Backend.Summary)
}

// AddTokenProblems records the problems of a token source that fail no request yet.
func (s *Status) AddTokenProblems(server string, source tokens.SourceStatus, endsEarly bool) {
	subject := "server " + server + ": "
	if endsEarly {
		s.Degrade(Degraded, subject+"the archive repeatedly rejects tokens before they expire", tokens.HintEndsEarly)
	}
	if source.OwnRefusal != nil {
		s.Degrade(Degraded, subject+ownRefusalText, "run orthanc-oauth doctor on it")
	}
	if source.Asked.Near() {
		s.Degrade(Degraded, subject+source.Asked.String(), tokens.HintBudget)
	}
}

// Complete adds the reasons that follow from an assessment, and then the notices that do not affect the health.
func (s *Status) Complete(a Assessment) {
	if a.Backlog.Fault != nil {
		f := a.faultFinding()
		s.Degrade(Degraded, f.Observed, f.Fix)
	}
	for _, n := range a.Notices {
		if !n.Degrades {
			continue
		}
		for _, reason := range n.Reasons {
			s.addReason(Degraded, reason)
		}
		if isAboutForwarding(n, a.Servers) && n.Kind != NoticeCannotSend { // s.Backlog and the servers show the rest.
			s.OtherReasons = append(s.OtherReasons, n.Reasons...)
		}
	}
	for _, server := range a.Servers {
		s.addServerReasons(server)
	}
	for _, expiry := range s.ExpiringCredentials {
		n := expiry.Notice()
		n.Text = asSentence(n.Text)
		s.OtherNotices = append(s.OtherNotices, n)
	}
	for _, note := range s.Notes {
		s.OtherNotices = append(s.OtherNotices, Notice{Kind: NoticeOther, Level: LevelWarning, Text: asSentence(note)})
	}
}

// addServerReasons adds the problems of one server, and its credentials that expire soon.
func (s *Status) addServerReasons(server ServerStatus) {
	for _, expiry := range server.CredentialExpiries {
		if expiry.Soon {
			s.ExpiringCredentials = append(s.ExpiringCredentials, expiry)
		}
	}
	if f := server.LastUploadFailure(); f != nil && f.CauseKind == upload.KindUnreadableResponse { // Every job will fail.
		s.Degrade(Degraded, "server "+server.Name+": "+f.Cause, f.Advice)
	}
	for i, p := range ProblemsOf(&server) {
		if i == 0 {
			p = server.Problem // Its advice is complete.
		}
		health := Degraded
		if p.Side == problem.SideToken && !p.StillWorks {
			health = Unhealthy
		}
		if i == 0 { // The server's own status shows it.
			s.addReason(health, p.Reason(server.Name))
			continue
		}
		text := "server " + server.Name + ": " + p.Effect() + ": " + p.Cause
		s.addOther(health, Notice{Kind: NoticeOther, Text: text, Advice: p.Advice, Detail: p.Detail}, p.Reason(server.Name))
	}
}
