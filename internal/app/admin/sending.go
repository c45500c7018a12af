package admin

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"orthanc-oauth/internal/app/problem"
)

// Sends says whether images go out.
type Sends string

// The answers to an operator's first question.
const (
	SendsAll     Sends = "yes"
	SendsAtRisk  Sends = "at_risk" // yes, until a token ends that cannot be renewed
	SendsPartly  Sends = "partly"  // not to all servers
	SendsNothing Sends = "no"
	SendsUnknown Sends = "unknown" // nothing has been sent yet
)

// Sending says in one sentence whether images go out, and if not, why and what to do.
type Sending struct {
	State  Sends  `json:"state"`
	Text   string `json:"text"`
	Do     string `json:"do,omitempty"`
	Detail string `json:"words,omitempty"` // the provider's own, or what is known of the archive's
}

// Trouble is why images do not go to a server, or will soon not.
type Trouble struct {
	Half    string `json:"half,omitempty"` // that fails: "token" or "archive"
	Cause   string `json:"cause"`          // in one sentence
	Do      string `json:"do,omitempty"`   // about it
	Detail  string `json:"words,omitempty"`
	Since   string `json:"since,omitempty"` // RFC 3339, where it is about the archive
	Passing bool   `json:"still_works"`     // the token held is still valid
}

// When says what becomes of images.
func (t *Trouble) When() string {
	if t.Passing {
		return "go out only until the token ends"
	}
	return "do not go out"
}

// String says all of it in one line.
func (t *Trouble) String() string {
	parts := []string{"images " + t.When() + ": " + t.Cause, t.Do, t.Detail, strings.TrimSuffix("since "+t.Since, "since ")}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

// TroubleOf is the worst of TroublesOf, nil for none.
func TroubleOf(s *ServerStatus) *Trouble {
	if all := TroublesOf(s); len(all) > 0 {
		return all[0]
	}
	return nil
}

// TroublesOf finds them in what a server's status says, the worst first, for all who tell
// whether images go out. An archive is not asked without a token.
func TroublesOf(s *ServerStatus) (all []*Trouble) {
	if f := s.NoToken; f != nil && s.LastErrorCode == "" && !s.TokenValid {
		return []*Trouble{{problem.Token, f.Reason(), f.Help(), f.Error(), "", false}}
	}
	if s.LastErrorCode != "" {
		t := problem.Trouble{Code: s.LastErrorCode}
		t.Because(s.Hint)
		if all = []*Trouble{{problem.Token, t.Reason(), t.Help(), s.LastError, "", s.TokenValid}}; !s.TokenValid {
			return all
		}
	}
	if a := s.Archive; a.Fails() {
		return append([]*Trouble{{problem.Archive, a.Cause, a.Do, a.Reason, a.Since, false}}, all...)
	}
	return all
}

// SendingOf sums up what the servers say, whose Trouble is known.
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

// summarizeFailing names the servers that fail for the first one's reason.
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

// Capital begins a sentence.
func Capital(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}
