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

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// The values of Problem.Side.
const (
	SideToken   = "token"   // no usable token was available
	SideArchive = "archive" // the archive refused the request or did not respond
	SideCaller  = "caller"  // the caller gave up or sent an invalid request

	SideInstance = "instance" // a fault on this instance's machine keeps uploads from reaching the archive
)

// Kind names a problem for programs. Its values are part of the API, whereas messages may change.
type Kind string

// KindNoRoute means that the instance does not have the requested route.
const KindNoRoute Kind = "no_route"

// KindResentByCommand means that the instance cannot resend, so that the command has to submit the jobs.
const KindResentByCommand Kind = "resent_by_command"

// KindListLoading means that the instance is still reading its list of unsent studies, and has done nothing.
const KindListLoading Kind = "list_loading"

// KindNoServer means that no server has the requested name.
const KindNoServer Kind = "no_server"

// KindIdle means that the plugin is idle, and so has no routes.
const KindIdle Kind = "idle"

// KindListIncomplete means that no study matches, but that studies are still being added to the list.
const KindListIncomplete Kind = "list_incomplete"

// Problem describes why a request failed.
type Problem struct {
	Code          string     // a documented error code; "" if the archive's own response was forwarded
	Side          string     // the failing side; "" for an internal error
	Message       string     // describes the event to the caller; defaults to the code's summary
	Cause         string     // the cause in one sentence; defaults to Message
	CauseKind     cause.Kind // what code may know about Cause
	Hints         []string   // advice for the operator; nil means the code's advice
	StudySpecific bool       // the images caused the failure, so the next study may succeed
	Transient     bool       // the next request is expected to succeed
	Err           error      // the underlying error; it contains no secrets

	// Kind names the problem for programs if its code is not specific enough. It is usually empty.
	Kind Kind

	// Mentions has the commands that Hints name, as in hint.Remedy.
	Mentions []hint.Command

	// FirstHint precedes all other advice, and outlasts a change of the cause.
	FirstHint string
	// SendAgain adds the advice to repeat the request. It is not among the Hints, because it must be left out
	// for an upload that is resent automatically.
	SendAgain Position
	// Explanation is the hint that Explain has made Cause and Hints from.
	Explanation hint.Hint

	// AlreadyPresent says that an upload failed only for instances that the archive already has.
	AlreadyPresent bool

	// Text from an archive may name a patient. Only the caller may therefore see RemoteError,
	// CallerOnlyHint and RedirectTarget. Logs, lists and support bundles get the other fields.
	RemoteError    provider.Words // the error response of the archive, or of the identity provider (then also in Err)
	SafeSummary    string         // the known keywords in the archive's error response
	CallerOnlyHint string         // advice that quotes a URL from the archive

	Status         int           // overrides the HTTP status of the code, unless it is 0
	RemoteStatus   int           // the archive's HTTP status, or 0
	RetryAfter     time.Duration // an earlier retry is useless; 0 if unknown
	RequestID      string        // the transfer's request ID
	RedirectTarget string        // the target of a redirect that was not followed
	Result         Result        // the transfer's "result" label in metrics
}

// Position says where in the advice a step stands.
type Position int

// The positions. The zero value leaves the step out.
const (
	AsFirstStep Position = iota + 1
	AsLastStep
)

// SetCause sets the cause and replaces the advice.
func (p *Problem) SetCause(cause string, advice ...string) {
	p.Cause = cause
	p.CauseKind = 0
	p.Hints = advice
	p.SendAgain = 0
}

// Explain sets the cause and the advice from a hint. The zero Hint changes neither, and a hint without
// a fix keeps the advice for the code.
func (p *Problem) Explain(h hint.Hint) {
	p.Explanation = h
	switch cause, advice := h.Parts(); {
	case advice != "":
		p.SetCause(cause, advice)
	case cause != "":
		p.SetCause(cause)
	}
}

// Error implements error.
func (p *Problem) Error() string { return p.describe(error.Error) }

func (p *Problem) describe(errorText func(error) string) string {
	text := p.SafeMessage()
	if p.Code != "" {
		text = p.Code + ": " + text
	}
	if p.Err != nil {
		text += ": " + errorText(p.Err)
	}
	return text
}

// Detail returns the text of Error for a problem with a code. It returns "" if the archive's own
// response was forwarded, because Reason then says all that is known. The text is stored and read
// later, so it leaves out the time until the next token request.
func (p *Problem) Detail() string {
	if p.Code == "" {
		return ""
	}
	return p.describe(func(err error) string { return backend.ErrorTextAfter(err, p.RetryAfter) })
}

// Unwrap returns the underlying error.
func (p *Problem) Unwrap() error { return p.Err }

// SafeMessage describes the event without quoting the archive, so it may be logged.
func (p *Problem) SafeMessage() string { return appendDetail(p.baseMessage(), p.SafeSummary) }

// CallerMessage is like SafeMessage, but quotes the archive's error response. Only the caller may
// see it.
func (p *Problem) CallerMessage() string {
	if p.RemoteStatus == 0 || p.RemoteError.IsZero() {
		return p.SafeMessage()
	}
	return appendDetail(p.baseMessage(), p.RemoteError.WithCode())
}

func (p *Problem) baseMessage() string { return cmp.Or(p.Message, p.CodeInfo().Summary) }

func appendDetail(text, detail string) string { return strings.TrimSuffix(text+": "+detail, ": ") }

// Reason returns the cause in one sentence.
func (p *Problem) Reason() string { return cmp.Or(p.Cause, p.SafeMessage()) }

// Advice returns the steps for the operator. A problem without Hints gets the advice for its code.
func (p *Problem) Advice() []string {
	const sendAgain = "send the request again"
	advice := p.Hints
	if advice == nil {
		advice = p.CodeInfo().Advice
	}
	switch p.SendAgain {
	case AsFirstStep:
		advice = append([]string{sendAgain}, advice...)
	case AsLastStep:
		advice = append(slices.Clip(advice), sendAgain)
	}
	if p.FirstHint != "" {
		advice = append([]string{p.FirstHint}, advice...)
	}
	return advice
}

// Remedy returns Advice joined into one line.
func (p *Problem) Remedy() hint.Remedy {
	return hint.Remedy{Advice: strings.Join(p.Advice(), "; "), Mentions: p.Commands()}
}

// Commands returns the commands that Advice names.
func (p *Problem) Commands() []hint.Command {
	_, isKnown := codeInfos[p.Code]
	namesDoctor := !isKnown || slices.Contains([]provider.Code{provider.CodeAcquisition, provider.CodeExpired, provider.CodeValidation}, provider.Code(p.Code))
	if p.Hints == nil && namesDoctor {
		return []hint.Command{{"doctor"}} // Package provider gives the advice for a code as text.
	}
	return p.Mentions
}

// AddHint appends a step to the advice.
func (p *Problem) AddHint(step string) {
	p.Mentions = p.Commands()
	p.Hints = append(slices.Clip(p.Advice()), step) // Other problems share the advice.
}

// WithRemedy replaces the advice, and returns p.
func (p *Problem) WithRemedy(r hint.Remedy) *Problem {
	p.Hints = []string{r.Advice}
	p.Mentions = r.Mentions
	return p
}

// CallerAdvice returns Advice as the caller gets it: with CallerOnlyHint first, and with the cause
// prefixed to the first item.
func (p *Problem) CallerAdvice() []string {
	all := slices.Clone(p.Advice())
	if p.CallerOnlyHint != "" {
		all = append([]string{p.CallerOnlyHint}, all...)
	}
	if p.Cause != "" && len(all) > 0 {
		all[0] = strings.TrimSuffix(p.Cause+"; "+all[0], "; ")
	}
	return all
}

// CodeInfo returns the documented meaning of the problem's code. An unknown code is treated as
// CodeAcquisition.
func (p *Problem) CodeInfo() CodeInfo {
	if info, ok := codeInfos[p.Code]; ok {
		return info
	}
	return codeInfos[CodeAcquisition]
}

// StatusCode returns the HTTP status for the error response. Unless Status is set, it is a 5xx.
// Orthanc would turn a 401 or 407 into a password prompt for its own user, and any other 4xx from
// the identity provider or from TLS (495) would wrongly blame the caller's request.
func (p *Problem) StatusCode() int {
	if p.Status != 0 {
		return p.Status
	}
	switch documented := p.CodeInfo().Status; documented {
	case http.StatusInternalServerError, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return documented
	default:
		return http.StatusBadGateway
	}
}
