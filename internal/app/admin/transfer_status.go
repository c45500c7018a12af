package admin

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"orthanc-oauth/internal/app/problem"
)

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
	State  SendingState `json:"state"`
	Text   string       `json:"text"`
	Advice string       `json:"do,omitempty"`
	Detail string       `json:"words,omitempty"` // the provider's message, or the safe summary of the archive's error
}

// ServerProblem is the JSON form of a problem that stops uploads to a server, or soon will.
type ServerProblem struct {
	Side       string `json:"half,omitempty"` // the failing side: "token" or "archive"
	Cause      string `json:"cause"`          // the cause, in one sentence
	Advice     string `json:"do,omitempty"`   // advice for the operator
	Detail     string `json:"words,omitempty"`
	Since      string `json:"since,omitempty"` // RFC 3339; set only for a problem of the archive
	StillWorks bool   `json:"still_works"`     // the cached token is still valid
}

// Effect describes the consequence for images, as the predicate of a sentence.
func (p *ServerProblem) Effect() string {
	if p.StillWorks {
		return "go out only until the token ends"
	}
	return "do not go out"
}

// String describes the problem in one line.
func (p *ServerProblem) String() string {
	parts := []string{"images " + p.Effect() + ": " + p.Cause, p.Advice, p.Detail, strings.TrimSuffix("since "+p.Since, "since ")}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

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
		all = append(all, &ServerProblem{Side: problem.SideToken, Cause: p.Reason(), Advice: p.AdviceLine(), Detail: s.LastError, StillWorks: s.TokenValid})
	} else if p := s.NoToken; p != nil && !s.TokenValid {
		all = append(all, &ServerProblem{Side: problem.SideToken, Cause: p.Reason(), Advice: p.AdviceLine(), Detail: p.Error()})
	}
	if len(all) > 0 && !s.TokenValid {
		return all
	}
	if p := s.Archive.Problem; p != nil {
		all = slices.Insert(all, 0, &ServerProblem{Side: problem.SideArchive, Cause: p.Reason(), Advice: p.AdviceLine(), Detail: p.Detail(), Since: s.Archive.Since})
	}
	return all
}

// SummarizeSending summarizes the state of all servers. Their Problem fields must be set.
func SummarizeSending(servers []ServerStatus) *SendingSummary {
	var stopped, atRisk []ServerStatus
	idle := 0
	for _, s := range servers {
		switch {
		case s.Problem == nil && s.LastSent == "":
			idle++
		case s.Problem == nil:
		case s.Problem.StillWorks:
			atRisk = append(atRisk, s)
		default:
			stopped = append(stopped, s)
		}
	}
	switch {
	case len(servers) == 0:
		return &SendingSummary{State: SendingUnknown, Text: "No server is configured, so no images go out.", Advice: "add one to Servers"}
	case len(stopped) == len(servers)-idle && len(stopped) > 0:
		return summarizeFailing(SendingStopped, "Images do not go out to ", stopped)
	case len(stopped) > 0:
		return summarizeFailing(SendingPartial, "Images do not go out to ", stopped)
	case len(atRisk) > 0:
		return summarizeFailing(SendingAtRisk, "Images go out, but soon not to ", atRisk)
	case idle == len(servers):
		return &SendingSummary{State: SendingUnknown, Text: "Nothing has been sent since the start.", Advice: "Test shows whether a server would take images"}
	}
	return &SendingSummary{State: SendingOK, Text: "Images go out."}
}

// summarizeFailing names the servers that have the same cause as the first server, and counts the
// others.
func summarizeFailing(state SendingState, prefix string, servers []ServerStatus) *SendingSummary {
	var causes []NameGroup
	for _, s := range servers {
		causes = AddToGroup(causes, s.Name, s.Problem.Cause)
	}
	first, names := servers[0].Problem, causes[0].Names
	text := prefix + AbbreviateNames(names) + ". " + Capitalize(first.Cause) + "."
	switch others := len(servers) - len(names); {
	case others == 1:
		text += " 1 more server fails for another reason."
	case others > 1:
		text += fmt.Sprintf(" %d more servers fail for other reasons.", others)
	}
	return &SendingSummary{State: state, Text: text, Advice: first.Advice, Detail: first.Detail}
}

// Capitalize converts the first letter of a text to upper case.
func Capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}
