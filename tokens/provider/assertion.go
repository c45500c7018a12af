package provider

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// Asserter makes the assertion by which a client proves who it is (RFC 7521, 4.2). It
// is asked for each request, retries included, since providers refuse one that they have
// seen. Its errors name what is wrong and show no secret. Package assertion has some.
type Asserter interface {
	// Assertion returns one for a token endpoint, made at a moment of the provider's clock.
	Assertion(endpoint string, now time.Time) (Secret, error)
}

var errNoCertificate = errors.New("auth style tls_client_auth: no client certificate is configured")

const (
	hintAssertion   = "the provider does not accept this client's proof; check ClientId, that the provider has this client's public key or certificate (KeyId names it), and AssertionAudience. A new client or key can take an hour to be known, as at Epic"
	hintNoAssertion = "this node cannot make its assertion: correct the file or the setting that the cause names; other nodes are asked meanwhile"
)

// signsAssertion reports whether a style sends an assertion that is made for the request.
func (s AuthStyle) signsAssertion() bool { return s == AuthPrivateKeyJWT || s == AuthClientSecretJWT }

// hasClientCertificate reports whether a transport has a client certificate to show.
func hasClientCertificate(t *http.Transport) bool {
	c := t.TLSClientConfig
	return c != nil && (len(c.Certificates) > 0 || c.GetClientCertificate != nil)
}

// fetchWithAssertion obtains a token for a client that signs. It repeats a refused request
// once if the assertion was dated by a wrong clock, and once with the other form of the
// assertion, so it sends at most three requests.
func (c *ClientCredentials) fetchWithAssertion(ctx context.Context) (Response, error) {
	useFallback := c.fallbackWorked.Load()
	mayRedate, maySwitch := true, c.cfg.FallbackAssertion != nil
	var best *Error
	for requests := 1; ; requests++ {
		asserter := c.cfg.Assertion
		if useFallback {
			asserter = c.cfg.FallbackAssertion
		}
		r, refused := c.requestToken(ctx, c.cfg.AuthStyle, asserter)
		if refused == nil {
			c.fallbackWorked.Store(useFallback)
			r.Requests = requests
			return r, nil
		}
		best = moreInformative(best, refused)
		best.Requests = requests
		switch {
		case !otherStyleMayWork(refused) || !hasTimeForRequest(ctx):
			return Response{}, best
		case refused.misdated && mayRedate:
			mayRedate = false
		case refused.OAuthError == "invalid_client" && maySwitch:
			maySwitch, useFallback = false, !useFallback
		default:
			return Response{}, best
		}
	}
}

// makeAssertion returns a new assertion, or "" where the style has none. A failure is this
// node's own: others may have what it lacks.
func (c *ClientCredentials) makeAssertion(style AuthStyle, asserter Asserter) (string, *Error) {
	if !style.signsAssertion() && style != AuthAssertionFile {
		return "", nil
	}
	text, err := asserter.Assertion(c.cfg.TokenEndpoint, c.endpoint.clock.now())
	if err != nil {
		return "", &Error{Code: CodeConfigInvalid, Reach: Unreachable, Hint: hintNoAssertion, Err: err}
	}
	return text.Reveal(), nil
}

// providerClock is the provider's, as the Date of its answers tells it. Assertions are dated by
// it: nobody takes one from a machine whose own clock is ten minutes off.
type providerClock struct{ ahead atomic.Int64 } // of ours, a time.Duration

const (
	// maxClockOffset bounds what is believed. With a clock that is off by more, the provider's
	// certificate is the next to fail.
	maxClockOffset = 24 * time.Hour
	// misdatedThreshold is how far off an assertion's time may be before it is worth another.
	misdatedThreshold = 5 * time.Second
)

func (c *providerClock) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// updateFromDate reads the Date of an answer to a request that was sent at a moment of our clock.
// It reports whether what was dated before was out of its time.
func (c *providerClock) updateFromDate(h http.Header, sent time.Time) bool {
	date, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		return false
	}
	// Date was written at some moment of the exchange and cut to seconds. The least
	// difference that explains it is none for most.
	minOffset, maxOffset := time.Until(date), date.Add(time.Second).Sub(sent)
	ahead := min(max(0, minOffset), maxOffset)
	if ahead.Abs() > maxClockOffset {
		return false
	}
	before := time.Duration(c.ahead.Swap(int64(ahead)))
	return (ahead - before).Abs() > misdatedThreshold
}
