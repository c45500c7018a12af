package admin

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"orthanc-oauth/internal/app/problem"
)

// SendingState says whether an instance can send images.
type Sends string

// The values of SendingState.
const (
	SendsAll     Sends = "yes"
	SendsAtRisk  Sends = "at_risk" // sending works only until a token expires that cannot be renewed
	SendsPartly  Sends = "partly"  // sending to some servers fails
	SendsNothing Sends = "no"
	SendsUnknown Sends = "unknown" // nothing has been sent yet
)

// SendingSummary says in one sentence whether images are being sent. If they are not, it gives the
// cause and advice.
type Sending struct {
	State  Sends  `json:"state"`
	Text   string `json:"text"`
	Do     string `json:"do,omitempty"`
	Detail string `json:"words,omitempty"` // the provider's message, or the safe summary of the archive's error
}

// ServerProblem is the JSON form of a problem that stops uploads to a server, or soon will.
type Trouble struct {
	Half    string `json:"half,omitempty"` // the failing side: "token" or "archive"
	Cause   string `json:"cause"`          // the cause, in one sentence
	Do      string `json:"do,omitempty"`   // advice for the operator
	Detail  string `json:"words,omitempty"`
	Since   string `json:"since,omitempty"` // RFC 3339; set only for a problem of the archive
	Passing bool   `json:"still_works"`     // the cached token is still valid
}

// Effect describes the consequence for images, as the predicate of a sentence.
func (t *Trouble) When() string {
	if t.Passing {
		return "go out only until the token ends"
	}
	return "do not go out"
}

// String describes the problem in one line.
func (t *Trouble) String() string {
	parts := []string{"images " + t.When() + ": " + t.Cause, t.Do, t.Detail, strings.TrimSuffix("since "+t.Since, "since ")}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

// WorstProblem returns the first of ProblemsOf, or nil.
func TroubleOf(s *ServerStatus) *Trouble {
	if all := TroublesOf(s); len(all) > 0 {
		return all[0]
	}
	return nil
}

// ProblemsOf returns the problems of a server, the worst first. Every report on whether images are
// being sent uses it. Without a valid token the archive is not contacted, so its state is then left
// out.
func TroublesOf(s *ServerStatus) (all []*Trouble) {
	if p := s.TokenProblem; p != nil {
		all = append(all, &Trouble{Half: problem.Token, Cause: p.Reason(), Do: p.Help(), Detail: s.LastError, Passing: s.TokenValid})
	} else if p := s.NoToken; p != nil && !s.TokenValid {
		all = append(all, &Trouble{Half: problem.Token, Cause: p.Reason(), Do: p.Help(), Detail: p.Error()})
	}
	if len(all) > 0 && !s.TokenValid {
		return all
	}
	if p := s.Archive.Problem; p != nil {
		all = slices.Insert(all, 0, &Trouble{Half: problem.Archive, Cause: p.Reason(), Do: p.Help(), Detail: p.Detail(), Since: s.Archive.Since})
	}
	return all
}

// SummarizeSending summarizes the state of all servers. Their Problem fields must be set.
func SendingOf(servers []ServerStatus) *Sending {
	var stopped, atRisk []ServerStatus
	idle := 0
	for _, s := range servers {
		switch {
		case s.Trouble == nil && s.LastSent == "":
			idle++
		case s.Trouble == nil:
		case s.Trouble.Passing:
			atRisk = append(atRisk, s)
		default:
			stopped = append(stopped, s)
		}
	}
	switch {
	case len(servers) == 0:
		return &Sending{State: SendsUnknown, Text: "No server is configured, so no images go out.", Do: "add one to Servers"}
	case len(stopped) == len(servers)-idle && len(stopped) > 0:
		return summarizeFailing(SendsNothing, "Images do not go out to ", stopped)
	case len(stopped) > 0:
		return summarizeFailing(SendsPartly, "Images do not go out to ", stopped)
	case len(atRisk) > 0:
		return summarizeFailing(SendsAtRisk, "Images go out, but soon not to ", atRisk)
	case idle == len(servers):
		return &Sending{State: SendsUnknown, Text: "Nothing has been sent since the start.", Do: "Test shows whether a server would take images"}
	}
	return &Sending{State: SendsAll, Text: "Images go out."}
}

// summarizeFailing names the servers that have the same cause as the first server, and counts the
// others.
func summarizeFailing(state Sends, prefix string, servers []ServerStatus) *Sending {
	var causes []Alike
	for _, s := range servers {
		causes = Join(causes, s.Name, s.Trouble.Cause)
	}
	first, names := servers[0].Trouble, causes[0].Names
	text := prefix + Few(names) + ". " + Capital(first.Cause) + "."
	switch others := len(servers) - len(names); {
	case others == 1:
		text += " 1 more server fails for another reason."
	case others > 1:
		text += fmt.Sprintf(" %d more servers fail for other reasons.", others)
	}
	return &Sending{State: state, Text: text, Do: first.Do, Detail: first.Detail}
}

// Capitalize converts the first letter of a text to upper case.
func Capital(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}
