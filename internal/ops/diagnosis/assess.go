package diagnosis

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// Assessment is the situation of all servers at one moment.
type Assessment struct {
	Servers []ServerStatus
	Backlog resend.Summary
	Notices []Notice // The most urgent comes first.

	fleet Fleet
	site  resend.Capabilities
}

// Assess completes the servers with what the backlog knows, and describes their situation. The backlog
// is nil in a temporary instance. It is read before the servers, so that an upload that fails in between shows in
// at least one of them.
func Assess(backlog Backlog, fleet Fleet, readServers func() []ServerStatus) Assessment {
	result := Assessment{fleet: fleet, site: resend.Capabilities{Known: true, IsSidecar: true}}
	if backlog != nil {
		result.site = backlog.Capabilities()
		result.Backlog = backlog.Summary()
	}
	result.Servers = append([]ServerStatus{}, readServers()...)
	describe := func(server *ServerStatus) {
		facts := serverFacts{
			server: server, unsent: result.Backlog.Servers[server.Name], now: time.Now(),
			site: result.site, isResendBroken: result.Backlog.Fault != nil,
			isReadingJobs: result.Backlog.JobsBeingRead > 0, scope: fleet.scope(), list: result.ListStateOf(server.Name),
		}
		if server.Rules != nil {
			server.Rules = server.Rules.withHeld(facts.unsent.HeldByRules)
		}
		facts.restoreOutage()
		facts.completeProblem()
		notices := addLastFailure(describeServer(facts), server)
		facts.adviseOnOverdueQueue(notices)
		if facts.onlyStuckStudiesFail() { // The fault lies with those studies.
			server.Problem = nil
		}
		for i := range notices {
			notices[i] = notices[i].judged()
		}
		if server.State, server.Notice = stateOf(server, notices); server.Problem != nil && server.Notice.isServersProblem {
			server.Notice = nil
		}
		for _, notice := range notices {
			if notice.Degrades && len(notice.Reasons) == 0 {
				notice.Reasons = []string{"server " + cmp.Or(server.Name, resend.Unknown) + ": " + notice.String()}
			}
			result.Notices = addNotice(result.Notices, notice)
		}
	}
	isConfigured := map[string]bool{}
	for i := range result.Servers {
		isConfigured[result.Servers[i].Name] = true
		describe(&result.Servers[i])
	}
	for _, name := range slices.Sorted(maps.Keys(result.Backlog.Servers)) {
		if !isConfigured[name] {
			describe(&ServerStatus{Name: name})
		}
	}
	if names := result.serversWithoutForward(); !result.site.IsSidecar && len(names) > 0 {
		result.Notices = append(result.Notices, describeForwardOff(names))
	}
	result.Notices = append(result.Notices, fleet.describePeers(result.ServerArgument())...)
	result.Notices = slices.Concat(result.Notices, fleet.describeUnknownPeers(), fleet.describeSilentPeers())
	if result.site.UsesProxyList() && !result.site.IsSidecar {
		result.Notices = append(result.Notices, describeRestart(result.ServerArgument()))
	}
	for i := range result.Notices {
		result.Notices[i] = result.Notices[i].judged()
	}
	slices.SortStableFunc(result.Notices, func(a, b Notice) int { return a.rank() - b.rank() })
	return result
}

// Server returns the status of a server, which is the zero value if the name is unknown.
func (a Assessment) Server(name string) ServerStatus {
	if i := slices.IndexFunc(a.Servers, func(s ServerStatus) bool { return s.Name == name }); i >= 0 {
		return a.Servers[i]
	}
	return ServerStatus{}
}

// ListStateOf returns the state of the list for the entries of a server.
func (a Assessment) ListStateOf(server string) ListState {
	return ListState{
		Site: a.site, Server: a.Backlog.Servers[server], IsServerRemoved: a.Server(server).Name == "",
		IsAnyWaiting: a.Backlog.Total.Waiting.Studies > 0, HasRules: a.Server(server).Rules != nil,
	}
}

// ServerArgument returns the server for a command that may be about any of the servers.
func (a Assessment) ServerArgument() string { return hint.ServerArgument(namesOf(a.Servers)...) }

// addNotice appends a notice, or adds its server to an earlier notice that says the same.
func addNotice(notices []Notice, n Notice) []Notice {
	i := slices.IndexFunc(notices, func(other Notice) bool {
		return n.textFor != nil && other.textFor != nil && n.Kind == other.Kind && n.Advice == other.Advice && n.textFor("", n.at) == other.textFor("", n.at)
	})
	if i < 0 {
		return append(notices, n)
	}
	same := &notices[i]
	same.Servers = append(same.Servers, n.Servers...)
	same.Reasons = slices.Compact(append(same.Reasons, n.Reasons...))
	same.lacksToken = same.lacksToken || n.lacksToken
	if n.at.After(same.at) {
		same.at = n.at
	}
	if len(same.Commands) < wording.MaxNamesShown {
		same.Commands = append(same.Commands, n.Commands...)
	}
	same.Text = same.textFor(wording.AbbreviateNames(same.Servers), same.at)
	return notices
}

// restoreOutage gives a server the problem that it had before a restart, until the proxy has its own
// experience. Without waiting studies, no upload would ever show that the problem is over.
func (f serverFacts) restoreOutage() {
	s, outage := f.server, f.unsent.Outage
	if outage == nil || !outage.IsRestored || f.waiting().studies == 0 || s.Problem != nil || s.LastSent != "" {
		return
	}
	p := &problem.Problem{Side: outage.Side, Code: outage.Code, RemoteStatus: outage.RemoteStatus, Cause: outage.Cause.Text, CauseKind: outage.Cause.Kind}
	// An outage stores only the text of its advice, so this assumes the commands that are usual for its error code.
	p = p.WithRemedy(hint.Remedy{Advice: outage.Advice, Mentions: p.Commands()})
	switch {
	case outage.Side == problem.SideToken && s.TokenValid:
		return
	case outage.Side == problem.SideToken:
		s.NoToken = p
		s.LastErrorCode = p.Code
	case s.Archive.State == transfers.ArchiveOK && !transfers.AffectsOnlyUploads(p): // A query has succeeded.
		return
	default:
		s.Archive = transfers.StatusOfFailingArchive(p, outage.Since)
		s.Archive.NeedsUpload = transfers.AffectsOnlyUploads(p)
	}
	s.Problem = WorstProblem(s)
}

// Outages returns why uploads fail to the servers for which studies wait, so that restoreOutage can say so after a restart.
func (a Assessment) Outages() map[string]resend.Outage {
	outages := map[string]resend.Outage{}
	for _, s := range a.Servers {
		unsent := a.Backlog.Servers[s.Name]
		if s.Problem == nil || !s.State.StopsImages() || unsent.Waiting.Studies == 0 {
			continue
		}
		p := s.Archive.Problem
		if s.Problem.Side == problem.SideToken {
			p = cmp.Or(s.TokenProblem, s.NoToken)
		}
		since, _ := time.Parse(time.RFC3339, s.Problem.Since) // A problem with the token has no time.
		outages[s.Name] = resend.Outage{
			Since: since, Cause: cause.Cause{Kind: p.CauseKind, Text: s.Problem.Cause}, Advice: p.Remedy().Advice,
			Side: p.Side, Code: p.Code, RemoteStatus: p.RemoteStatus,
		}
	}
	return outages
}

// completeProblem adds to the advice for a failing server who has to send the missing studies, or the next upload.
func (f serverFacts) completeProblem() {
	s := f.server
	if s.Problem == nil {
		return
	}
	completed := *s.Problem
	completed.ResentAutomatically = f.isAutomatic()
	completed.NoneWaiting = f.isListEmpty()
	completed.MayBeOver = f.mayBeOver()
	s.Problem = &completed
	if !f.needsUpload() || f.hasWaitingStudies() {
		return
	}
	if !f.isAutomatic() {
		completed.Advice += "; then send a study again"
	}
	completed.Advice += "; this message clears after the next successful upload"
	s.Archive.Remedy = completed.Remedy
}

// isListEmpty reports whether it is certain that no study waits for the server.
func (f serverFacts) isListEmpty() bool {
	return f.isListComplete() && !f.hasWaitingStudies()
}

// isListComplete reports whether the counts of unsent studies cover all that Orthanc was asked to send to the server.
func (f serverFacts) isListComplete() bool {
	isCurrent := (!f.site.UsesProxyList() || f.unsent.IsAutomatic) && !f.isReadingJobs && !f.isResendBroken
	return isCurrent && !f.unsent.HasFormerQueue && f.unsent.UnfinishedJobs.Total == 0
}

// mayBeOver reports whether the server's problem is known only from a request that no upload will repeat.
// Refused credentials do not count, because they stay refused until somebody acts.
func (f serverFacts) mayBeOver() bool {
	s := f.server
	if !f.isListEmpty() || s.LastFailureAt.IsZero() || s.Problem.StillWorks {
		return false
	}
	if s.Problem.Side == problem.SideToken {
		return s.NoToken != nil && transfers.IsOutage(cmp.Or(s.TokenProblem, s.NoToken))
	}
	return f.unsent.Held.Studies == 0 || transfers.IsOutage(s.Archive.Problem)
}

// needsUpload reports whether a test cannot end the server's problem.
func (f serverFacts) needsUpload() bool {
	s := f.server
	if s.Problem.Side == problem.SideToken || !s.Archive.NeedsUpload {
		return false
	}
	return !s.Problem.MayBeOver || !transfers.IsOutage(s.Archive.Problem)
}

// adviseOnOverdueQueue gives an overdue queue the advice of the notice that explains the delay.
func (f serverFacts) adviseOnOverdueQueue(notices []Notice) {
	if !f.isQueueOverdue() {
		return
	}
	queue := *f.server.Forward
	for _, n := range notices {
		if slices.Contains([]NoticeKind{NoticeCannotSend, NoticeNoResponse, NoticeNotShrinking, NoticeCatchingUp}, n.Kind) {
			queue.Remedy = n.Remedy
			break
		}
	}
	f.server.Forward = &queue
}

// IsAnyFailing reports whether uploads fail to the server of any of the studies.
func (a Assessment) IsAnyFailing(studies []resend.StudyName) bool {
	return slices.ContainsFunc(a.Notices, func(n Notice) bool {
		return n.Kind == NoticeCannotSend && slices.ContainsFunc(studies, func(s resend.StudyName) bool { return slices.Contains(n.Servers, s.Server) })
	})
}
