package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

// DefaultTimeout bounds one acquisition: reaching the endpoint, all requests and
// their answers. A request that was written is worth waiting for, however slow the
// provider is: another one would be as slow, and may end the token of the first.
const DefaultTimeout = time.Minute

// reportTimeDivisor is the part of the caller's time that is left to tell it the result.
const reportTimeDivisor = 20

// refusalBodyTimeout bounds reading a refusal's body, which only refines what
// its status says: a dripping one must not use up the flight.
const refusalBodyTimeout = 2 * time.Second

// maxRefusalBody is how much of a refusal's body is read: more than any reason takes.
const maxRefusalBody = 64 << 10

// Config describes a client of a token endpoint.
type Config struct {
	TokenEndpoint   string // https, or http on loopback
	ClientID        string
	ClientSecret    Secret
	Scope           string
	Audience        string
	Resource        string
	EndpointParams  url.Values
	AuthStyle       AuthStyle     // AuthAuto when empty
	Assertion       Asserter      // for the styles that show no secret; see [Asserter]
	AssumedLifetime time.Duration // DefaultAssumedLifetime when 0
	Timeout         time.Duration // DefaultTimeout when 0

	// FallbackAssertion, if set, makes another form of the client's assertion, such as one
	// without a key ID. If the provider answers one form with invalid_client, the other is
	// tried once, and the form that works is used first from then on.
	FallbackAssertion Asserter

	// Transport is how the endpoint is reached; http.DefaultTransport when nil. Of an
	// *http.Transport the settings are used: TLS, proxy, dialer. Its connections are
	// not, since each request has one of its own. Any other RoundTripper has to bound
	// its connecting itself; it is believed what it tells httptrace of the request
	// (GetConn, WroteRequest), and may be a [Prober].
	Transport http.RoundTripper
}

// String implements fmt.Stringer.
func (c Config) String() string { return "client " + c.ClientID + " of a token endpoint" }

// Format implements fmt.Formatter for every verb: parameters can be secret.
func (c Config) Format(f fmt.State, _ rune) {
	io.WriteString(f, c.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// MarshalText implements encoding.TextMarshaler, and so JSON.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// ClientCredentials is a client that authenticates with an id and a secret, or with
// what proves that it has a key.
// It is safe for concurrent use.
type ClientCredentials struct {
	// Behind pointers, so that fmt shows addresses wherever it cannot ask Format:
	// parameters can be secret, and the wrong verb for a pointer dumps a struct.
	cfg      *Config
	form     *url.Values
	endpoint *Endpoint
	// workingStyle is the style that an answer proved right; auto only.
	workingStyle atomic.Pointer[AuthStyle]
	// fallbackWorked is set if the last token was granted for Config.FallbackAssertion.
	fallbackWorked atomic.Bool
}

// NewClientCredentials validates cfg. It sends nothing.
func NewClientCredentials(cfg Config) (*ClientCredentials, error) {
	endpoint, err := parseEndpoint("token endpoint", cfg.TokenEndpoint)
	if err != nil {
		return nil, err
	}
	if cfg.ClientID == "" {
		return nil, errors.New("client id is empty")
	}
	if cfg.AuthStyle == "" {
		cfg.AuthStyle = AuthAuto
	}
	if err := checkStyle(cfg); err != nil {
		return nil, err
	}
	cfg.Timeout = cmp.Or(max(0, cfg.Timeout), DefaultTimeout)
	f := baseForm(cfg)
	return &ClientCredentials{cfg: &cfg, form: &f, endpoint: newEndpoint(endpoint, cfg.Transport, cfg.AssumedLifetime)}, nil
}

func baseForm(cfg Config) url.Values {
	f := url.Values{}
	maps.Copy(f, cfg.EndpointParams)
	for name, value := range map[string]string{
		"grant_type": "client_credentials",
		"scope":      cfg.Scope,
		"audience":   cfg.Audience,
		"resource":   cfg.Resource,
	} {
		if value != "" {
			f.Set(name, value)
		}
	}
	return f
}

// String implements fmt.Stringer.
func (c *ClientCredentials) String() string { return c.cfg.String() }

// Format implements fmt.Formatter for every verb.
func (c *ClientCredentials) Format(f fmt.State, verb rune) { c.cfg.Format(f, verb) }

// Fetch obtains a token. A failure is an *Error. In auto mode one call may send
// a request in each style, until an answer has shown which the provider takes.
func (c *ClientCredentials) Fetch(ctx context.Context) (Response, error) {
	ctx, cancel := withTimeoutAndReserve(ctx, c.cfg.Timeout)
	defer cancel()
	if c.cfg.AuthStyle.signsAssertion() {
		return c.fetchWithAssertion(ctx)
	}
	var best *Error
	for n, style := range c.stylesToTry() {
		r, refused := c.requestToken(ctx, style, c.cfg.Assertion)
		if refused == nil {
			r.Requests = n + 1
			return c.rememberStyle(style, r), nil
		}
		best = moreInformative(best, refused)
		best.Requests = n + 1
		if !otherStyleMayWork(refused) || !hasTimeForRequest(ctx) {
			break
		}
	}
	if otherStyleMayWork(best) {
		c.workingStyle.Store(nil) // providers get reconfigured: the next call finds out anew
	}
	return Response{}, best
}

// Probe reaches the token endpoint and sends no request: DNS, connect, the proxy's
// CONNECT, the TLS handshake, 30 s in all. A failure is an *Error that is Unreachable,
// and so is an assertion that cannot be made.
func (c *ClientCredentials) Probe(ctx context.Context) error {
	if _, e := c.makeAssertion(c.cfg.AuthStyle, c.cfg.Assertion); e != nil {
		return e
	}
	return c.endpoint.Probe(ctx)
}

// hasTimeForRequest reports whether another request is worth sending.
func hasTimeForRequest(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return !ok || time.Until(end) >= minRequestTime
}

func (c *ClientCredentials) rememberStyle(style AuthStyle, r Response) Response {
	if c.cfg.AuthStyle == AuthAuto {
		c.workingStyle.Store(&style)
	}
	return r
}

// requestToken sends one request and reads its answer.
func (c *ClientCredentials) requestToken(ctx context.Context, style AuthStyle, asserter Asserter) (Response, *Error) {
	assertion, e := c.makeAssertion(style, asserter)
	if e != nil {
		return Response{}, e
	}
	r, e := c.endpoint.requestToken(ctx, c.buildRequest(style, assertion))
	if e != nil && c.cfg.Assertion != nil && e.OAuthError == "invalid_client" && !e.rule.specific {
		e.Hint = hintAssertion
	}
	return r, e
}

// minSecretParamLen is the shortest value of a parameter that is taken for a secret. Shorter
// ones would be found in every text.
const minSecretParamLen = 4

// secretsToScrub are what a request carries and nobody is to read: of an assertion the
// signature, without which it proves nothing. What stands before it repeats names that
// help in a provider's words.
func (c *ClientCredentials) secretsToScrub(assertion string) []string {
	sent := []string{c.cfg.ClientSecret.Reveal(), assertion[strings.LastIndexByte(assertion, '.')+1:]}
	for _, values := range c.cfg.EndpointParams {
		for _, v := range values {
			if len(v) >= minSecretParamLen {
				sent = append(sent, v)
			}
		}
	}
	return sent
}

func (c *ClientCredentials) buildRequest(style AuthStyle, assertion string) Request {
	f, header := maps.Clone(*c.form), make(http.Header)
	if style == AuthPost || style == AuthTLS || assertion != "" {
		f.Set("client_id", c.cfg.ClientID)
	}
	if style == AuthPost {
		f.Set("client_secret", c.cfg.ClientSecret.Reveal())
	}
	if assertion != "" {
		f.Set("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer")
		f.Set("client_assertion", assertion)
	}
	switch basic := (&http.Request{Header: header}); style {
	case AuthBasic:
		basic.SetBasicAuth(formEncodedCredentials(*c.cfg))
	case AuthBasicRaw:
		basic.SetBasicAuth(c.cfg.ClientID, c.cfg.ClientSecret.Reveal())
	}
	return Request{Header: header, Form: f, Secrets: c.secretsToScrub(assertion)}
}
