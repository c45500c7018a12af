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
func (t *Trouble) Say(cause string, do ...string) { t.Cause, t.Do = cause, do }

// Because takes in a hint, as packages give it that know no Trouble: "the secret has expired;
// make a new one". An empty one leaves it to the code.
func (t *Trouble) Because(hint string) {
	if hint != "" {
		cause, do, _ := strings.Cut(hint, "; ")
		t.Say(cause, do)
	}
}

// Error implements error.
func (t *Trouble) Error() string {
	text := t.Text()
	if t.Code != "" {
		text = t.Code + ": " + text
	}
	if t.Err != nil {
		text += ": " + t.Err.Error()
	}
	return text
}

// Unwrap returns the cause.
func (t *Trouble) Unwrap() error { return t.Err }

// Text says what happened.
func (t *Trouble) Text() string { return behind(t.summary(), t.Gist) }

// Told is Text for the caller, in the words of the archive.
func (t *Trouble) Told() string {
	if t.Remote == 0 || t.Words.IsZero() {
		return t.Text()
	}
	return behind(t.summary(), t.Words.WithCode())
}

func (t *Trouble) summary() string { return cmp.Or(t.Message, t.Kind().Summary) }

func behind(text, more string) string { return strings.TrimSuffix(text+": "+more, ": ") }

// Reason says what is wrong, in one sentence.
func (t *Trouble) Reason() string { return cmp.Or(t.Cause, t.Text()) }

// Advice says what to do about it.
func (t *Trouble) Advice() []string {
	if t.Do != nil {
		return t.Do
	}
	return t.Kind().Do
}

// Help is Advice in one line.
func (t *Trouble) Help() string { return strings.Join(t.Advice(), "; ") }

// CallersAdvice is Advice for the caller, which begins with the cause.
func (t *Trouble) CallersAdvice() []string {
	all := slices.Clone(t.Advice())
	if t.Aside != "" {
		all = append([]string{t.Aside}, all...)
	}
	if t.Cause != "" && len(all) > 0 {
		all[0] = strings.TrimSuffix(t.Cause+"; "+all[0], "; ")
	}
	return all
}

// Kind is what the documents say about its code.
func (t *Trouble) Kind() Kind {
	if k, ok := kinds[t.Code]; ok {
		return k
	}
	return kinds[CodeAcquisition]
}

// StatusCode is the status Orthanc sees. It is never 401 or 407, which Orthanc
// would show its own user as a demand for a password, and no other 4xx of the
// identity provider's or of TLS (495) either: the caller's request was right.
func (t *Trouble) StatusCode() int {
	if t.Status != 0 {
		return t.Status
	}
	switch documented := t.Kind().Status; documented {
	case http.StatusInternalServerError, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return documented
	default:
		return http.StatusBadGateway
	}
}
