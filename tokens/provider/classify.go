package provider

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// refusal turns an answer that grants nothing into a typed error.
func refusal(resp *http.Response, said *spoken, endpoint *url.URL) *Error {
	e := &Error{Status: resp.StatusCode, OAuthError: said.oauth(), Reach: Unanswered}
	c := clueTo(e, said, endpoint)
	e.classify(c)
	if resp.StatusCode/100 == 3 {
		// Following would send the client secret to another address.
		e.Err = errRedirect
		if to, err := resp.Location(); err == nil {
			e.Err = fmt.Errorf("%w; it leads to %s", errRedirect, &url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path})
		}
	}
	longest := maxUnproven
	if c.binds || said.isWord() {
		e.Reach, longest = Answered, MaxRetryAfter
	}
	after := min(retryAfter(resp.Header), longest)
	if c.binds && after == 0 {
		after = untilReset(resp.Header)
	}
	e.quiet = c.binds || after > 0
	if after > 0 {
		e.RetryAfter = after
	}
	// What is not known to come from the provider may hide a token that was issued.
	e.Retryable = e.Retryable && e.Reach == Answered && !e.quiet
	return e
}

// classify takes from a clue what a refusal means and how long it holds.
func (e *Error) classify(c clue) {
	e.Code, e.Retryable = cmp.Or(c.means, CodeAcquisition), c.again
	switch {
	case c.again:
	case e.Code == CodeResponse:
		e.RetryAfter = pauseResponse
	case e.Code != CodeUnavailable || c.specific:
		e.RetryAfter = pauseCredentials
	}
}

// Down reports whether the provider itself has said that it cannot answer now. That binds
// everybody, but an operator who knows better.
func (e *Error) Down() bool { return e.Reach == Answered && e.clue.again }

// OfClient reports whether the provider has said that it does not know the client. One of
// its instances may say so of a client that the others know.
func (e *Error) OfClient() bool {
	return e.Reach == Answered && e.Code == CodeCredentials && !e.quiet && !e.unsent
}

var errRedirect = errors.New("redirect not followed")

// retryAfter reads Retry-After as seconds or as a date, which is taken against
// the answer's own Date: the two clocks need not agree. 0 means none.
func retryAfter(h http.Header) time.Duration {
	v := strings.TrimSpace(h.Get("Retry-After"))
	if n, err := strconv.ParseUint(v, 10, 64); err == nil {
		return time.Duration(min(n, uint64(MaxRetryAfter/time.Second))) * time.Second
	}
	until, err := http.ParseTime(v)
	if err != nil {
		return 0
	}
	return min(max(0, until.Sub(dateOf(h))), MaxRetryAfter)
}

// untilReset reads when a limit ends, which Auth0 and Okta say in place of Retry-After. It
// may be when all of a quota is back, so that no more than a minute is believed.
func untilReset(h http.Header) time.Duration {
	at, err := strconv.ParseInt(cmp.Or(h.Get("X-RateLimit-Reset"), h.Get("X-Rate-Limit-Reset")), 10, 64)
	if err != nil || at < firstInstant || at >= lastInstant {
		return 0
	}
	return min(max(0, time.Unix(at, 0).Sub(dateOf(h))), maxUnproven)
}

// dateOf is the provider's time of an answer, or ours where it says none.
func dateOf(h http.Header) time.Time {
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		return date
	}
	return time.Now()
}

// failed types a request without an answer. Nothing is repeated on this node:
// before the request was written another node is the better try, and after it a
// token may have been issued.
func failed(err error, reach Reach) *Error {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		err = ue.Err // the URL in its text can be secret
	}
	e := &Error{Code: CodeConnection, Reach: reach, Err: err}
	switch {
	case netutil.IsTLS(err):
		e.Code = CodeTLS
	case netutil.IsTimeout(err):
		e.Code = CodeTimeout
	}
	return e
}

// broken types a failure while the body of a grant was read.
func broken(err error) *Error {
	if errors.Is(err, errTooLarge) {
		return &Error{Code: CodeResponse, Reach: Unanswered, RetryAfter: pauseResponse, Err: errTooLarge}
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.ErrUnexpectedEOF
	}
	return failed(err, Unanswered)
}
