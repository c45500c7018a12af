package tokens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

var (
	// ErrPaced says that a refused token was not replaced, because the last
	// replacement is recent and brought no token that the server takes: its refusal
	// means "not allowed", and the caller passes it on.
	ErrPaced = errors.New("the last replacement is too recent")
	// ErrAccepted says that a token was not complained about, because this server
	// has just taken it: the refusal is about the request, not the token.
	ErrAccepted = errors.New("server has just accepted this token")

	errExpiredOnArrival = errors.New("token expired before it arrived")
)

// Error says why there is no token for a server. It holds no secret.
type Error struct {
	Code       provider.Code
	Server     string
	RetryAfter time.Duration  // asking earlier gives the same answer; 0: not known
	Words      provider.Words // what the provider said, where this node was told
	Hint       string         // what an operator does about it; empty: what the code says
	Err        error
}

// Error implements error.
func (e *Error) Error() string { return fmt.Sprintf("server %q: %v", e.Server, e.Err) }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// logAttrs are what a log says of the error.
func (e *Error) logAttrs() []any {
	return []any{"server", e.Server, "code", string(e.Code), "retry_after", e.RetryAfter.Round(time.Millisecond), "cause", e.Err, "hint", e.Hint}
}

// newError gives err the code of what it means to the user of a server.
func newError(server string, err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	e := &Error{Code: provider.CodeInternal, Server: server, Err: err}
	r, refused := errors.AsType[*backend.Refusal](err)
	cooldown, inCooldown := errors.AsType[*backend.Paced](err)
	switch {
	case refused:
		e.Code, e.RetryAfter = knownCode(r.Code), r.RetryAfter
		e.addProviderDetails(r)
	case inCooldown:
		e.Code, e.RetryAfter, e.Err = provider.CodeValidation, cooldown.Left, fmt.Errorf("%w: %w", ErrPaced, err)
	case errors.Is(err, context.DeadlineExceeded):
		e.Code = provider.CodeTimeout
	}
	return e
}

// hintPeerRefused is about a refusal that another node met. What crosses between nodes is its
// code with a clue, and its pause, never the provider's words.
const hintPeerRefused = "another node asked the identity provider and got no token; that node's log and status say why"

// addProviderDetails adds what the provider said, and what helps.
func (e *Error) addProviderDetails(r *backend.Refusal) {
	if r.Err == nil {
		e.Hint, e.Err = hintPeerRefused, fmt.Errorf("asked by another node: %w", r)
		if hint := provider.HintOf(r.Clue); hint != "" {
			e.Hint = "another node found: " + hint
		}
		return
	}
	for err := r.Err; err != nil; { // of a wrapped refusal the innermost that says something
		p, ok := errors.AsType[*provider.Error](err)
		if !ok {
			return
		}
		if !p.Words.IsZero() {
			e.Words = p.Words
		}
		e.Hint = cmp.Or(p.Hint, e.Hint)
		err = p.Err
	}
}

// firstHintCode names the first hint among the causes of a failure that has a name.
func firstHintCode(e *provider.Error) string {
	for cause, ok := e, true; ok; cause, ok = errors.AsType[*provider.Error](cause.Err) {
		if code := cause.Clue(); code != "" {
			return code
		}
	}
	return ""
}

// knownCode keeps what a peer sent out of logs and labels unless it is a code.
func knownCode(s string) provider.Code {
	switch c := provider.Code(s); c {
	case provider.CodeAcquisition, provider.CodeExpired, provider.CodeValidation, provider.CodeResponse,
		provider.CodeRefresh, provider.CodeTimeout, provider.CodeConnection, provider.CodeTLS,
		provider.CodeCredentials, provider.CodeScope, provider.CodeUnavailable, provider.CodeConfigInvalid:
		return c
	}
	return provider.CodeInternal
}

// toRefusal turns a failed fetch into what the fleet is told. A stop of this
// process is none: it says nothing about the provider.
func toRefusal(err error, probe func(context.Context) error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		code := provider.CodeAcquisition
		if errors.Is(err, context.DeadlineExceeded) {
			code = provider.CodeTimeout
		}
		return &backend.Refusal{Code: string(code), Err: err}
	}
	r := &backend.Refusal{
		Code: string(e.Code), Clue: firstHintCode(e), Reach: backendReach[e.Reach], Client: e.OfClient(), RetryAfter: e.RetryAfter, Err: e, Probe: probe,
	}
	if e.Down() {
		r.Reach = backend.Silence
	}
	return r
}

// backendReach are for whom a failure of each reach speaks.
var backendReach = map[provider.Reach]backend.Reach{
	provider.Answered: backend.Word, provider.Unreachable: backend.NoWay, provider.Unanswered: backend.NoAnswer,
}
