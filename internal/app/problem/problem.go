// Package problem describes why a request failed: which side is at fault, what it reported, and
// what the operator should do.
//
// A Problem is created once, at the place where the failure is detected. The log, error responses,
// the failure and server lists, the doctor, the web page and the metrics all present its fields.
package problem

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/tokens/provider"
)

// The values of Problem.Side.
const (
	Token   = "token"   // no usable token was available
	Archive = "archive" // the archive refused the request or did not respond
	Caller  = "caller"  // the caller gave up or sent an invalid request
)

// Problem describes why a request failed.
type Trouble struct {
	Code     string   // a documented error code; "" if the archive's own response was forwarded
	Half     string   // the failing side; "" for an internal error
	Message  string   // describes the event to the caller; defaults to the code's summary
	Cause    string   // the cause in one sentence; defaults to Message
	Do       []string // advice for the operator; nil means the code's advice
	OfImages bool     // the images caused the failure, so the next study may succeed
	Passing  bool     // the next request is expected to succeed
	Err      error    // the underlying error; it contains no secrets

	// Text from an archive may name a patient. Only the caller may therefore see RemoteError,
	// CallerOnlyHint and RedirectTarget. Logs, lists and support bundles get the other fields.
	Words provider.Words // the error response of the archive, or of the identity provider (then also in Err)
	Gist  string         // the known keywords in the archive's error response
	Aside string         // advice that quotes a URL from the archive

	Status     int           // overrides the HTTP status of the code, unless it is 0
	Remote     int           // the archive's HTTP status, or 0
	RetryAfter time.Duration // an earlier retry is useless; 0 if unknown
	Request    string        // the transfer's request ID
	Target     string        // the target of a redirect that was not followed
	Result     string        // the transfer's "result" label in metrics
}

// SetCause sets the cause and replaces the advice.
func (p *Trouble) Say(cause string, advice ...string) { p.Cause, p.Do = cause, advice }

// ApplyHint sets the cause and the advice from a hint of the form "cause; advice", such as "the
// secret has expired; make a new one". The public packages use that form, because they cannot
// import this package. An empty hint changes nothing.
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

// Detail returns the text of Error for a problem with a code. It returns "" if the archive's own
// response was forwarded, because Reason then says all that is known.
func (p *Trouble) Detail() string {
	if p.Code == "" {
		return ""
	}
	return p.Error()
}

// Unwrap returns the underlying error.
func (p *Trouble) Unwrap() error { return p.Err }

// SafeMessage describes the event without quoting the archive, so it may be logged.
func (p *Trouble) Text() string { return appendDetail(p.baseMessage(), p.Gist) }

// CallerMessage is like SafeMessage, but quotes the archive's error response. Only the caller may
// see it.
func (p *Trouble) Told() string {
	if p.Remote == 0 || p.Words.IsZero() {
		return p.Text()
	}
	return appendDetail(p.baseMessage(), p.Words.WithCode())
}

func (p *Trouble) baseMessage() string { return cmp.Or(p.Message, p.Kind().Summary) }

func appendDetail(text, detail string) string { return strings.TrimSuffix(text+": "+detail, ": ") }

// Reason returns the cause in one sentence.
func (p *Trouble) Reason() string { return cmp.Or(p.Cause, p.Text()) }

// Advice returns the problem's own hints, or else the advice for its code.
func (p *Trouble) Advice() []string {
	if p.Do != nil {
		return p.Do
	}
	return p.Kind().Advice
}

// AdviceLine returns Advice joined into one line.
func (p *Trouble) Help() string { return strings.Join(p.Advice(), "; ") }

// CallerAdvice returns Advice as the caller gets it: with CallerOnlyHint first, and with the cause
// prefixed to the first item.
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

// CodeInfo returns the documented meaning of the problem's code. An unknown code is treated as
// CodeAcquisition.
func (p *Trouble) Kind() CodeInfo {
	if info, ok := codeInfos[p.Code]; ok {
		return info
	}
	return codeInfos[CodeAcquisition]
}

// StatusCode returns the HTTP status for the error response. Unless Status is set, it is a 5xx.
// Orthanc would turn a 401 or 407 into a password prompt for its own user, and any other 4xx from
// the identity provider or from TLS (495) would wrongly blame the caller's request.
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
