package admin

import (
	"maps"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/transfers"
)

// This file combines what the proxy, the resend engine and the forwarder know about the servers. The
// status, the doctor, the command line and the web page all show the result, and add no conclusions of
// their own, because each of the three sources alone can mislead.

// NoticeKind names the subject of a Notice for programs. Its values are part of the API.
type NoticeKind string

// The values of NoticeKind.
const (
	NoticeCannotSend     NoticeKind = "cannot_send"
	NoticeQueriesFail    NoticeKind = "queries_fail"
	NoticeTokenAtRisk    NoticeKind = "token_at_risk"
	NoticeForwardProblem NoticeKind = "forward_problem"
	NoticeKeepsFailing   NoticeKind = "keeps_failing" // some studies fail although others arrive
	NoticeNoResponse     NoticeKind = "no_response"
	NoticeWaiting        NoticeKind = "waiting" // studies are not sent until an operator acts
	NoticeRetrying       NoticeKind = "retrying"
	NoticeNotShrinking   NoticeKind = "not_shrinking"
	NoticeCatchingUp     NoticeKind = "catching_up"
	NoticeUpToDate       NoticeKind = "up_to_date"
	NoticeListFull       NoticeKind = "list_full"
	NoticeHeld           NoticeKind = "held"
	NoticeLost           NoticeKind = "lost"
	NoticeUntracked      NoticeKind = "untracked"
	NoticeDeleted        NoticeKind = "deleted"
)

// Level says how urgent a Notice is.
type Level string

// The values of Level.
const (
	LevelError   Level = "error"
	LevelWarning Level = "warning"
	LevelInfo    Level = "info"
	LevelOK      Level = "ok"
)

// Notice is one statement about the situation of a server, or of several that have the same problem.
type Notice struct {
	Servers []string   `json:"servers,omitempty"` // "" stands for an unknown server; nil means the whole instance
	Kind    NoticeKind `json:"kind"`
	Level   Level      `json:"level"`
	Text    string     `json:"text"` // complete sentences, which name the servers
	Advice  string     `json:"do,omitempty"`
	Detail  string     `json:"words,omitempty"` // as in ServerProblem

	Commands    []string `json:"commands,omitempty"`     // the commands that carry out Advice
	ListCommand string   `json:"list_command,omitempty"` // the command that names the affected studies

	// Reasons holds the entries of Status.Reasons that this notice explains.
	Reasons []string `json:"reasons,omitempty"`

	// Degrades says that the notice makes the status degraded, even if the server has no Problem.
	Degrades bool `json:"-"`

	// textFor is set if the text has no counts, and so can describe several servers at once.
	textFor func(names string) string
}

// HasWaitingStudies reports whether a notice about a failing server also counts the studies that wait for it.
func (n Notice) HasWaitingStudies() bool { return n.Kind == NoticeCannotSend && n.textFor == nil }

// AdviceLine returns the advice with its commands.
func (n Notice) AdviceLine() string {
	line := n.Advice
	if len(n.Commands) > 0 {
		line += ": " + strings.Join(n.Commands, ", then ")
	}
	if n.ListCommand != "" {
		line += "; to list the studies, run " + n.ListCommand
	}
	return strings.TrimPrefix(line, "; ")
}

// String returns the text and the advice in one line.
func (n Notice) String() string {
	return strings.TrimSuffix(strings.TrimSuffix(n.Text, ".")+"; "+n.AdviceLine(), "; ")
}

// rank is lower for a more urgent notice. Held studies come before other warnings, because they never
// leave without a decision.
func (n Notice) rank() int {
	rank := 2 * slices.Index([]Level{LevelError, LevelWarning, LevelInfo, LevelOK}, n.Level)
	if n.Kind == NoticeHeld {
		rank--
	}
	return rank
}

// Assessment is the situation of all servers at one moment.
type Assessment struct {
	Servers []ServerStatus
	Backlog resend.Summary // It is empty in a sidecar.
	Notices []Notice       // The most urgent comes first.
}

// Assess completes the servers with what the backlog knows, and describes their situation. The backlog
// is nil in a sidecar. It is read before the servers, so that an upload that fails in between shows in
// at least one of them.
func Assess(backlog Backlog, readServers func() []ServerStatus) Assessment {
	var result Assessment
	hasList := false
	if backlog != nil {
		result.Backlog = backlog.Summary()
		capabilities := backlog.Capabilities()
		hasList = capabilities.TracksFailedJobs || !capabilities.Known
	}
	result.Servers = append([]ServerStatus{}, readServers()...)
	describe := func(server *ServerStatus) {
		facts := serverFacts{
			server: server, unsent: result.Backlog.Servers[server.Name], now: time.Now(),
			hasList: hasList, isResendBroken: result.Backlog.Fault != nil,
		}
		facts.restoreOutage()
		facts.completeProblem()
		notices := describeServer(facts)
		facts.adviseOnOverdueQueue(notices)
		for _, notice := range notices {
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
	slices.SortStableFunc(result.Notices, func(a, b Notice) int { return a.rank() - b.rank() })
	return result
}

// addNotice appends a notice, or adds its server to an earlier notice that says the same.
func addNotice(notices []Notice, n Notice) []Notice {
	i := slices.IndexFunc(notices, func(other Notice) bool {
		return n.textFor != nil && other.textFor != nil && n.Advice == other.Advice && n.textFor("") == other.textFor("")
	})
	if i < 0 {
		return append(notices, n)
	}
	same := &notices[i]
	same.Servers = append(same.Servers, n.Servers...)
	same.Reasons = append(same.Reasons, n.Reasons...)
	same.Text = same.textFor(AbbreviateNames(same.Servers))
	return notices
}

// restoreOutage gives a server the problem that it had before a restart, until the proxy has its own
// experience. Without waiting studies, no upload would ever show that the problem is over.
func (f serverFacts) restoreOutage() {
	s, outage := f.server, f.unsent.Outage
	if outage == nil || !outage.IsRestored || f.waiting().studies == 0 || s.Problem != nil || s.LastSent != "" {
		return
	}
	p := &problem.Problem{Side: outage.Side, Code: outage.Code, RemoteStatus: outage.RemoteStatus, Cause: outage.Cause, Hints: []string{outage.Advice}}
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

// completeProblem adds to the advice for a failing archive who has to send the next upload.
func (f serverFacts) completeProblem() {
	s := f.server
	if s.Problem == nil {
		return
	}
	completed := *s.Problem
	completed.ResentAutomatically = f.isAutomatic()
	s.Problem = &completed
	if completed.Side != problem.SideArchive || !s.Archive.NeedsUpload || f.hasWaitingStudies() {
		return
	}
	if !f.isAutomatic() {
		completed.Advice += "; then send a study again"
	}
	completed.Advice += "; this message clears after the next successful upload"
	s.Archive.Advice = completed.Advice
}

// adviseOnOverdueQueue gives an overdue queue the advice of the notice that explains the delay.
func (f serverFacts) adviseOnOverdueQueue(notices []Notice) {
	if !f.isQueueOverdue() {
		return
	}
	queue := *f.server.Forward
	for _, n := range notices {
		if slices.Contains([]NoticeKind{NoticeCannotSend, NoticeNoResponse, NoticeNotShrinking, NoticeCatchingUp}, n.Kind) {
			queue.Advice = n.Advice
			break
		}
	}
	f.server.Forward = &queue
}
