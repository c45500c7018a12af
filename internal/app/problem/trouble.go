// Package problem says what is wrong: with whom, in whose words, and what to do about it. A
// Trouble is made once, where it is met. The log, the answers, the lists of failures and
// servers, the doctor, the page and the metrics show its fields.
package problem

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/tokens/provider"
)

// Whose doing it was.
const (
	Token   = "token"   // there was none
	Archive = "archive" // it refused, or did not answer
	Caller  = "caller"  // who gave up, or asked for what cannot be
)

// Trouble is why a request did not succeed.
type Trouble struct {
	Code     string   // as documented; "" where the archive's own answer went to the caller
	Half     string   // that failed; "" for a fault of ours
	Message  string   // what happened, for the caller; "": what the code says
	Cause    string   // what is wrong in one sentence; "": what Message says
	Do       []string // about it; nil: what the code says
	OfImages bool     // it is about what was sent: the next study may well arrive
	Passing  bool     // the next request will do better
	Err      error    // free of secrets

	// What an archive writes may name a patient, so it is for the caller alone: Words, Aside
	// and Target. Logs, lists and support bundles get the rest.
	Words provider.Words // the archive's own, or the identity provider's, which are in Err as well
	Gist  string         // what is known in advance in the words of an archive
	Aside string         // advice that repeats an address of the archive's

	Status     int           // of the answer, where it is not the code's
	Remote     int           // what the remote answered, or 0
	RetryAfter time.Duration // asking again earlier is useless; 0: not known
	Request    string        // the transfer's id
	Target     string        // where the remote redirects to
	Result     string        // of the transfer, in metrics
}

// Say takes in what is wrong and what to do about it.
func (p *Trouble) Say(cause string, advice ...string) { p.Cause, p.Do = cause, advice }

// Because takes in a hint, as packages give it that know no Trouble: "the secret has expired;
// make a new one". An empty one leaves it to the code.
func (p *Trouble) Because(hint string) {
	if hint != "" {
		cause, advice, _ := strings.Cut(hint, "; ")
		p.Say(cause, advice)
	}
}

// Error implements error.
func (p *Trouble) Error() string {
	text := p.Text()
	if p.Code != "" {
		text = p.Code + ": " + text
	}
	if p.Err != nil {
		text += ": " + p.Err.Error()
	}
	return text
}

// Unwrap returns the cause.
func (p *Trouble) Unwrap() error { return p.Err }

// Text says what happened.
func (p *Trouble) Text() string { return appendDetail(p.baseMessage(), p.Gist) }

// Told is Text for the caller, in the words of the archive.
func (p *Trouble) Told() string {
	if p.Remote == 0 || p.Words.IsZero() {
		return p.Text()
	}
	return appendDetail(p.baseMessage(), p.Words.WithCode())
}

func (p *Trouble) baseMessage() string { return cmp.Or(p.Message, p.Kind().Summary) }

func appendDetail(text, detail string) string { return strings.TrimSuffix(text+": "+detail, ": ") }

// Reason says what is wrong, in one sentence.
func (p *Trouble) Reason() string { return cmp.Or(p.Cause, p.Text()) }

// Advice says what to do about it.
func (p *Trouble) Advice() []string {
	if p.Do != nil {
		return p.Do
	}
	return p.Kind().Advice
}

// Help is Advice in one line.
func (p *Trouble) Help() string { return strings.Join(p.Advice(), "; ") }

// CallersAdvice is Advice for the caller, which begins with the cause.
func (p *Trouble) CallersAdvice() []string {
	all := slices.Clone(p.Advice())
	if p.Aside != "" {
		all = append([]string{p.Aside}, all...)
	}
	if p.Cause != "" && len(all) > 0 {
		all[0] = strings.TrimSuffix(p.Cause+"; "+all[0], "; ")
	}
	return all
}

// Kind is what the documents say about its code.
func (p *Trouble) Kind() CodeInfo {
	if info, ok := codeInfos[p.Code]; ok {
		return info
	}
	return codeInfos[CodeAcquisition]
}

// StatusCode is the status Orthanc sees. It is never 401 or 407, which Orthanc
// would show its own user as a demand for a password, and no other 4xx of the
// identity provider's or of TLS (495) either: the caller's request was right.
func (p *Trouble) StatusCode() int {
	if p.Status != 0 {
		return p.Status
	}
	switch documented := p.Kind().Status; documented {
	case http.StatusInternalServerError, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return documented
	default:
		return http.StatusBadGateway
	}
}
