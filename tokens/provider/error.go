package provider

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Error says why no token was obtained. What it holds of the provider's answer is
// free of everything that was sent to it; see [Scrubber].
type Error struct {
	Code       Code
	Reach      Reach         // for whom the failure speaks
	Status     int           // HTTP status; 0 when there was no answer
	OAuthError string        // the "error" field (RFC 6749, 5.2), if it is a known one
	Words      Words         // what the provider wrote beside it
	Hint       string        // what an operator does about it; empty where the code says it all
	RetryAfter time.Duration // the provider is not asked before; 0: it named no time
	Retryable  bool          // the same request may succeed within the same flight, and was not executed
	Requests   int           // how many requests were sent; 0 counts as 1
	Err        error

	unsent    bool     // no request was made: a pause, a budget or a breaker stood before it
	throttled bool     // the provider asked for quiet: no other style is tried
	misdated  bool     // the provider's clock was found to be another than was thought
	rule      hintRule // what Hint was taken from
}

// Way reports whether it was this node's way to the provider that failed: no
// request was written.
func (e *Error) Way() bool { return e.Reach == Unreachable }

// Sent reports whether the provider can have counted a request.
func (e *Error) Sent() bool { return !e.unsent && !e.Way() }

// Misdated reports whether the request was dated by a wrong clock, and the provider's is
// known now: another one may be taken.
func (e *Error) Misdated() bool { return e.misdated }

// Error implements error. The text is fit for a log: one line, of the provider's
// words at most 300 characters.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("token endpoint")
	if e.Status != 0 {
		fmt.Fprintf(&b, ": status %d", e.Status)
	}
	if e.OAuthError != "" {
		fmt.Fprintf(&b, ": %s", e.OAuthError)
	}
	if message := e.providerMessage(); message != "" {
		fmt.Fprintf(&b, ": %s", message)
	}
	if e.Err != nil {
		fmt.Fprintf(&b, ": %v", e.Err)
	}
	fmt.Fprintf(&b, " (%s)", e.Code)
	return b.String()
}

// providerMessage are the provider's words, unless the cause says them too.
func (e *Error) providerMessage() string {
	if _, wrapsError := errors.AsType[*Error](e.Err); wrapsError {
		return ""
	}
	return e.Words.String()
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// scrubbedError is a cause whose text may repeat what the provider wrote, behind one that
// may be shown.
type scrubbedError struct {
	text  string
	cause error
}

// Error implements error.
func (u *scrubbedError) Error() string { return u.text }

// Unwrap returns the cause, to be compared and not to be shown.
func (u *scrubbedError) Unwrap() error { return u.cause }

// Pauses after refusals that carry none of their own.
const (
	// configErrorBackoff follows a refusal that only a changed configuration
	// can cure.
	configErrorBackoff = 30 * time.Second
	// badResponseBackoff is the negative cache of an answer that makes no sense:
	// usually a proxy's page, gone in seconds.
	badResponseBackoff = 5 * time.Second
	// MaxRetryAfter bounds what a provider can ask for.
	MaxRetryAfter = 10 * time.Minute
	// maxUntrustedRetryAfter bounds what need not be meant, or not be the provider's: a load balancer's
	// page can ask for an hour and be gone in seconds.
	maxUntrustedRetryAfter = time.Minute
)
