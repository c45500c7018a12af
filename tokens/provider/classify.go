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

// errorFromResponse turns an answer that grants nothing into a typed error.
func errorFromResponse(resp *http.Response, parsed *errorResponse, endpoint *url.URL) *Error {
	e := &Error{Status: resp.StatusCode, OAuthError: parsed.oauthCode(), Reach: Unanswered}
	rule := matchHintRule(e, parsed, endpoint)
	e.applyRule(rule)
	if resp.StatusCode/100 == 3 {
		// Following would send the client secret to another address.
		e.Err = errRedirect
		if to, err := resp.Location(); err == nil {
			e.Err = fmt.Errorf("%w; it leads to %s", errRedirect, &url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path})
		}
	}
	longest := maxUntrustedRetryAfter
	if rule.fleetWide || parsed.isFromOAuthServer() {
		e.Reach, longest = Answered, MaxRetryAfter
	}
	after := min(parseRetryAfter(resp.Header), longest)
	if rule.fleetWide && after == 0 {
		after = parseRateLimitReset(resp.Header)
	}
	e.throttled = rule.fleetWide || after > 0
	if after > 0 {
		e.RetryAfter = after
	}
	// What is not known to come from the provider may hide a token that was issued.
	e.Retryable = e.Retryable && e.Reach == Answered && !e.throttled
	return e
}

// applyRule takes from a clue what a refusal means and how long it holds.
func (e *Error) applyRule(rule hintRule) {
	e.Code, e.Retryable = cmp.Or(rule.errorCode, CodeAcquisition), rule.retryable
	switch {
	case rule.retryable:
	case e.Code == CodeResponse:
		e.RetryAfter = badResponseBackoff
	case e.Code != CodeUnavailable || rule.specific:
		e.RetryAfter = configErrorBackoff
	}
}

// Down reports whether the provider itself has said that it cannot answer now. That binds
// everybody, but an operator who knows better.
func (e *Error) Down() bool { return e.Reach == Answered && e.rule.retryable }

// OfClient reports whether the provider has said that it does not know the client. One of
// its instances may say so of a client that the others know.
func (e *Error) OfClient() bool {
	return e.Reach == Answered && e.Code == CodeCredentials && !e.throttled && !e.unsent
}

var errRedirect = errors.New("redirect not followed")

// parseRetryAfter reads Retry-After as seconds or as a date, which is taken against
// the answer's own Date: the two clocks need not agree. 0 means none.
func parseRetryAfter(h http.Header) time.Duration {
	v := strings.TrimSpace(h.Get("Retry-After"))
	if n, err := strconv.ParseUint(v, 10, 64); err == nil {
		return time.Duration(min(n, uint64(MaxRetryAfter/time.Second))) * time.Second
	}
	until, err := http.ParseTime(v)
	if err != nil {
		return 0
	}
	return min(max(0, until.Sub(responseTime(h))), MaxRetryAfter)
}

// parseRateLimitReset reads when a limit ends, which Auth0 and Okta say in place of Retry-After. It
// may be when all of a quota is back, so that no more than a minute is believed.
func parseRateLimitReset(h http.Header) time.Duration {
	at, err := strconv.ParseInt(cmp.Or(h.Get("X-RateLimit-Reset"), h.Get("X-Rate-Limit-Reset")), 10, 64)
	if err != nil || at < minUnixSeconds || at >= maxUnixSeconds {
		return 0
	}
	return min(max(0, time.Unix(at, 0).Sub(responseTime(h))), maxUntrustedRetryAfter)
}

// responseTime is the provider's time of an answer, or ours where it says none.
func responseTime(h http.Header) time.Time {
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		return date
	}
	return time.Now()
}

// transportError types a request without an answer. Nothing is repeated on this node:
// before the request was written another node is the better try, and after it a
// token may have been issued.
func transportError(err error, reach Reach) *Error {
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

// bodyReadError types a failure while the body of a grant was read.
func bodyReadError(err error) *Error {
	if errors.Is(err, errTooLarge) {
		return &Error{Code: CodeResponse, Reach: Unanswered, RetryAfter: badResponseBackoff, Err: errTooLarge}
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.ErrUnexpectedEOF
	}
	return transportError(err, Unanswered)
}
