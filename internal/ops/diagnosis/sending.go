package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// DetailsFollow separates a cause from details that differ between instances, such as times.
const DetailsFollow = ". Details: "

// SendingState says whether an instance can send images.
type SendingState string

// The values of SendingState.
const (
	SendingOK      SendingState = "yes"
	SendingAtRisk  SendingState = "at_risk" // sending works only until a token expires that cannot be renewed
	SendingPartial SendingState = "partly"  // sending to some servers fails
	SendingStopped SendingState = "no"
	SendingUnknown SendingState = "unknown" // nothing has been sent yet
)

// SendingSummary says in one sentence whether images are being sent. If they are not, it gives the
// cause and advice.
type SendingSummary struct {
	State SendingState `json:"state"`
	hint.Warning
	Detail string `json:"words,omitempty"` // the provider's message, or the safe summary of the archive's error
}

// ServerProblem is the JSON form of a problem that stops uploads to a server, or soon will.
type ServerProblem struct {
	Side       string `json:"half,omitempty"` // the failing side: "token", "archive" or "instance"
	Cause      string `json:"cause"`          // the cause, in one sentence
	Detail     string `json:"words,omitempty"`
	Since      string `json:"since,omitempty"` // RFC 3339; set only for a problem of the archive
	StillWorks bool   `json:"still_works"`     // the cached token is still valid
	hint.Remedy

	// QueriesOnly says that only queries have failed, so it is unknown whether uploads would.
	QueriesOnly bool `json:"queries_only,omitempty"`
	// ResentAutomatically says that failed uploads to the server are sent again without a request.
	ResentAutomatically bool `json:"resent_automatically,omitempty"`
	// NoneWaiting says that no study is waiting for the server. It is false if that is unknown.
	NoneWaiting bool `json:"none_waiting,omitempty"`
	// MayBeOver says that no study is waiting, so that no retry will show whether the problem has ended.
	MayBeOver bool `json:"may_be_over,omitempty"`
}

// Effect describes what fails because of the problem.
func (p *ServerProblem) Effect() string {
	switch {
	case p.StillWorks:
		return "uploads will fail when the token expires"
	case p.QueriesOnly:
		return "queries fail"
	}
	return "uploads fail"
}

// String describes the problem in one line.
func (p *ServerProblem) String() string {
	text := p.Effect() + ": " + p.Cause
	if p.Since != "" {
		text += " (since " + p.Since + ")"
	}
	if p.Advice != "" {
		text += "; " + p.Advice
	}
	if p.Detail != "" {
		text += DetailsFollow + p.Detail
	}
	return text
}

// Reason returns the entry of Status.Reasons for a server that has the problem.
func (p *ServerProblem) Reason(server string) string { return "server " + server + ": " + p.String() }

// WorstProblem returns the first of ProblemsOf, or nil.
func WorstProblem(s *ServerStatus) *ServerProblem {
	if all := ProblemsOf(s); len(all) > 0 {
		return all[0]
	}
	return nil
}

// ProblemsOf returns the problems of a server, the worst first. Every report on whether images are
// being sent uses it. Without a valid token the archive is not contacted, so its state is then left
// out.
func ProblemsOf(s *ServerStatus) (all []*ServerProblem) {
	if p := s.TokenProblem; p != nil {
		all = append(all, &ServerProblem{Side: problem.SideToken, Cause: p.Reason(), Remedy: p.Remedy(), Detail: s.LastError, StillWorks: s.TokenValid})
	} else if p := s.NoToken; p != nil && !s.TokenValid {
		all = append(all, &ServerProblem{Side: problem.SideToken, Cause: p.Reason(), Remedy: p.Remedy(), Detail: p.Detail()})
	}
	if len(all) > 0 && !s.TokenValid {
		return all
	}
	if p := s.Archive.Problem; p != nil {
		side := problem.SideArchive
		if p.Side == problem.SideInstance {
			side = p.Side
		}
		all = slices.Insert(all, 0, &ServerProblem{Side: side, Cause: p.Reason(), Remedy: p.Remedy(), Detail: p.Detail(), Since: s.Archive.Since, QueriesOnly: s.Archive.QueriesOnly})
	}
	return all
}

// SummarizeSending describes the state of all servers of an assessment.
func SummarizeSending(servers []ServerStatus) *SendingSummary {
	inState := func(state ServerState) []ServerStatus {
		return slices.DeleteFunc(slices.Clone(servers), func(s ServerStatus) bool { return s.State != state })
	}
	state := sendingStateOf(servers)
	stopped := inState(StateStopped)
	if i := slices.IndexFunc(stopped, func(s ServerStatus) bool { return s.Notice != nil }); i >= 0 {
		return &SendingSummary{State: state, Text: stopped[i].Notice.Text, Remedy: stopped[i].Notice.Remedy}
	}
	mayBeOver, atRisk, queriesFail := inState(StateMayBeOver), inState(StateAtRisk), inState(StateQueriesFail)
	lastFailed := slices.IndexFunc(servers, func(s ServerStatus) bool { return s.LastUploadFailure() != nil })
	switch {
	case len(servers) == 0:
		return &SendingSummary{State: state, Text: "No server is configured.", Advice: "add an archive to Servers in the configuration, or run orthanc-oauth init"}
	case len(stopped) > 0:
		return summarizeFailing(state, "Cannot send to %s.", slices.Concat(stopped, mayBeOver))
	case len(mayBeOver) > 0:
		return summarizeFailing(state, "The last request to %s failed.", mayBeOver)
	case len(atRisk) > 0:
		return summarizeFailing(state, "Uploads to %s will fail "+describeFirstExpiry(atRisk)+".", atRisk)
	case len(queriesFail) > 0:
		return summarizeFailing(state, "Queries to %s fail.", queriesFail)
	case lastFailed >= 0: // A single failure is no alarm.
		n := DescribeLastFailure(&servers[lastFailed])
		return &SendingSummary{State: state, Text: n.Text, Remedy: n.Remedy}
	case state == SendingUnknown:
		return &SendingSummary{State: state, Text: "Nothing has been sent since the start.", Remedy: hint.Do("use Test, or {command}, to check the token and the connection", hint.Command{"test", hint.ServerArgument(namesOf(servers)...)})}
	}
	return &SendingSummary{State: state, Text: "Uploads are working."}
}

// summarizeFailing names the servers that have the same cause as the first server, and counts the
// others. The headline is a format with one verb for the names.
func summarizeFailing(state SendingState, headline string, servers []ServerStatus) *SendingSummary {
	var causes []NameGroup
	for _, s := range servers {
		causes = AddToGroup(causes, s.Name, s.Problem.Cause)
	}
	first, names := servers[0].Problem, causes[0].Names
	text := fmt.Sprintf(headline, wording.AbbreviateNames(names)) + " " + wording.Capitalize(first.Cause) + "."
	switch others := len(servers) - len(names); {
	case others == 1:
		text += " 1 more server fails for another reason."
	case others > 1:
		text += fmt.Sprintf(" %d more servers fail for other reasons.", others)
	}
	return &SendingSummary{State: state, Text: text, Remedy: first.Remedy, Detail: first.Detail}
}

// describeFirstExpiry says when the first of the servers' tokens expires, as in "in 57 min".
func describeFirstExpiry(servers []ServerStatus) string {
	first := slices.MinFunc(servers, func(a, b ServerStatus) int { return cmp.Compare(a.ExpiresIn, b.ExpiresIn) })
	return "in " + wording.Seconds(first.ExpiresIn)
}
