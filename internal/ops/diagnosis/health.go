package diagnosis

import (
	"cmp"
	"slices"
	"strings"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
	"orthanc-oauth/tokens"
)

// This file collects the notices that lower the health of an instance.

// Degrade records a problem that has no notice in Situation. The advice may be empty.
func (s *Status) Degrade(text, advice string) { s.DegradeFor("", text, advice) }

// DegradeFor is like Degrade for a problem that the doctor reports with the given subject.
func (s *Status) DegradeFor(subject, text, advice string) {
	s.addOther(Notice{Kind: NoticeOther, Text: text, Advice: advice, subject: subject}, strings.TrimSuffix(text+"; "+advice, "; "))
}

// addOther adds a reason that appears neither as a server's Problem nor in Backlog, and the notice for it.
func (s *Status) addOther(n Notice, reason string) {
	if slices.Contains(s.OtherReasons, reason) {
		return
	}
	n.Text = asSentence(n.Text)
	n = n.judged()
	if !slices.ContainsFunc(s.Situation, func(shown Notice) bool { return slices.Contains(shown.Reasons, reason) }) {
		s.OtherNotices = append(s.OtherNotices, n)
	}
	n.Reasons = []string{reason}
	s.lowerHealth(n)
	s.OtherReasons = append(s.OtherReasons, reason)
	s.Mentions = append(s.Mentions, n.Mentions...)
}

// AddWaitingSecret records that a changed secret file of the servers is not used until a reload.
func (s *Status) AddWaitingSecret(servers []string, text string, r hint.Remedy) {
	s.addOther(Notice{Kind: NoticeSecretWaits, Servers: servers, Text: text, Remedy: r, subject: SubjectWaitingFile}, text+"; "+r.Advice)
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
	text := "token sharing through " + backend + " has a problem. " + wording.Capitalize(cmp.Or(s.Backend.Reason, s.Backend.State))
	s.addOther(Notice{Kind: NoticeSharing, Text: text}, s.Backend.Summary)
}

// AddTokenProblems records the problems of a token source that fail no request yet.
func (s *Status) AddTokenProblems(server string, source tokens.SourceStatus, endsEarly bool) {
	prefix := "server " + server + ": "
	if endsEarly {
		s.DegradeFor(SubjectEndsEarly+server, prefix+"the archive repeatedly rejects tokens before they expire", hint.EndsEarly)
	}
	if source.OwnRefusal != nil {
		s.Degrade(prefix+ownRefusalText, "run orthanc-oauth doctor on it")
	}
	if source.Asked.Near() {
		s.Degrade(prefix+source.Asked.String(), budgetAdvice)
	}
}

// Complete adds the reasons that follow from an assessment, and then the notices that do not affect the health.
func (s *Status) Complete(a Assessment) {
	if a.Backlog.Fault != nil {
		f := a.faultFinding()
		s.DegradeFor(f.Subject, f.Observed, f.Fix)
	}
	for _, n := range a.Notices {
		s.lowerHealth(n)
		if n.isAboutHost || n.Degrades && !n.isServersProblem && isAboutForwarding(n, a.Servers) { // s.Backlog and the servers show the rest.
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
		s.OtherNotices = append(s.OtherNotices, Notice{Kind: NoticeNote, Text: asSentence(note)}.judged())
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
		s.Degrade("server "+server.Name+": "+f.Cause, f.Advice)
	}
	if all := ProblemsOf(&server); len(all) > 1 { // The first one has its notice.
		p := all[1]
		text := "server " + server.Name + ": " + p.Effect() + ": " + p.Cause
		s.addOther(Notice{Kind: NoticeOther, Text: text, Remedy: p.Remedy, Detail: p.Detail}, p.Reason(server.Name))
	}
}

// budgetAdvice is for an operator whose token budget is nearly used up.
const budgetAdvice = "let all instances share tokens (CacheBackend gossip or redis), or increase the token lifetime or the quota at the identity provider"
