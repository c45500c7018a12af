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

// DefaultTimeout limits one acquisition, including connecting and all requests and responses. It is
// long because giving up on a slow request gains nothing. A second request would be just as slow,
// and might revoke the token of the first.
const DefaultTimeout = time.Minute

// reportTimeDivisor sets the share of the caller's time, one twentieth, that is reserved for
// reporting the result.
const reportTimeDivisor = 20

// refusalBodyTimeout limits reading the body of a refusal. The body only adds detail to the status,
// so a slow one must not use up the time of the acquisition.
const refusalBodyTimeout = 2 * time.Second

// maxRefusalBody is how much of a refusal's body is read. It is more than any error message needs.
const maxRefusalBody = 64 << 10

// Config describes a client of a token endpoint.
type Config struct {
	TokenEndpoint   string // https, or http on loopback or with AllowInsecure
	ClientID        string
	ClientSecret    Secret
	Scope           string
	Audience        string
	Resource        string
	EndpointParams  url.Values
	AuthStyle       AuthStyle     // AuthAuto if empty
	Assertion       Asserter      // for the styles that send an assertion instead of a secret; see [Asserter]
	AssumedLifetime time.Duration // used if a response states no lifetime; DefaultAssumedLifetime if 0
	Timeout         time.Duration // DefaultTimeout if 0

	// AllowInsecure allows a TokenEndpoint with plain http on another machine, such as one behind a
	// service mesh, unless it is a public cloud's. It does not change which programs share a token.
	AllowInsecure bool

	// FallbackAssertion, if set, makes another form of the client's assertion, such as one
	// without a key ID. If the provider answers one form with invalid_client, the other is
	// tried once, and the form that works is used first from then on.
	FallbackAssertion Asserter

	// Transport connects to the endpoint; http.DefaultTransport is used if it is nil. From an
	// *http.Transport only the TLS, proxy and dialer settings are used, not its connection pool,
	// because each request gets its own connection. Any other RoundTripper must limit its own
	// connection time. Its httptrace calls (GetConn, WroteRequest) decide whether a failed request
	// counts as sent, and a method Probe(context.Context) error may report whether it can connect.
	Transport http.RoundTripper

	omitsEmptySecret bool // AuthPost sends no empty client_secret, like x/oauth2
}

// String implements fmt.Stringer.
func (c Config) String() string { return "client " + c.ClientID + " of a token endpoint" }

// Format implements fmt.Formatter for every verb, because parameters can be secret.
func (c Config) Format(f fmt.State, _ rune) {
	io.WriteString(f, c.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// MarshalText implements encoding.TextMarshaler, and so JSON.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// ClientCredentials requests tokens with the client credentials grant. It authenticates with a
// client ID and a secret, an assertion or a TLS certificate. It is safe for concurrent use.
type ClientCredentials struct {
	// These fields are pointers so that fmt prints only addresses if it cannot call Format.
	// Parameters can be secret, and an unsuitable verb makes fmt dump a struct.
	cfg      *Config
	form     *url.Values
	endpoint *Endpoint
	// workingStyle is the style that last obtained a token. It matters only with AuthAuto.
	workingStyle atomic.Pointer[AuthStyle]
	// fallbackWorked is set if the last token was granted for Config.FallbackAssertion.
	fallbackWorked atomic.Bool
}

// NewClientCredentials validates cfg. It sends nothing.
func NewClientCredentials(cfg Config) (*ClientCredentials, error) {
	endpoint, err := parseEndpoint("token endpoint", cfg.TokenEndpoint, httpPolicyFor(cfg.AllowInsecure))
	if err != nil {
		return nil, err
	}
	if cfg.ClientID == "" {
		return nil, errors.New("client id is empty; set ClientId")
	}
	cfg.AuthStyle = cmp.Or(cfg.AuthStyle, AuthAuto)
	if err := checkStyle(cfg); err != nil {
		return nil, err
	}
	cfg.Timeout = cmp.Or(max(0, cfg.Timeout), DefaultTimeout)
	return &ClientCredentials{cfg: &cfg, form: new(baseForm(cfg)), endpoint: newEndpoint(endpoint, cfg.Transport, cfg.AssumedLifetime)}, nil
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

// Fetch obtains a token. Errors are *Error values. With AuthAuto, one call may send a request in
// each style until it is known which one the provider accepts.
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
			c.workingStyle.Store(&style)
			return r, nil
		}
		best = moreInformative(best, refused)
		best.Requests = n + 1
		if !otherStyleMayWork(refused) || !hasTimeForRequest(ctx) {
			break
		}
	}
	if otherStyleMayWork(best) {
		c.workingStyle.Store(nil) // the provider may have been reconfigured, so the next call tries all styles again
	}
	return Response{}, best
}

// Probe connects to the token endpoint without sending a request. DNS, TCP, the proxy's CONNECT and
// the TLS handshake may take 30 s in total. Probe also fails if no assertion can be made. Errors
// are *Error values whose Reach is Unreachable.
func (c *ClientCredentials) Probe(ctx context.Context) error {
	if _, e := c.makeAssertion(c.cfg.AuthStyle, c.cfg.Assertion); e != nil {
		return e
	}
	return c.endpoint.Probe(ctx)
}

// hasTimeForRequest reports whether enough of ctx's time is left to send another request.
func hasTimeForRequest(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return !ok || time.Until(end) >= minRequestTime
}

// requestToken sends one token request in the given style and parses its response.
func (c *ClientCredentials) requestToken(ctx context.Context, style AuthStyle, asserter Asserter) (Response, *Error) {
	assertion, e := c.makeAssertion(style, asserter)
	if e != nil {
		return Response{}, e
	}
	return c.endpoint.requestToken(ctx, c.buildRequest(style, assertion))
}

// minSecretParamLen is the length from which a parameter value is treated as a secret. Shorter
// values would match in any text.
const minSecretParamLen = 4

// secretsToScrub returns the secrets that a request carries. For an assertion it returns only the
// signature, without which the assertion is useless. The header and the claims need no scrubbing,
// and contain names that make a provider's error message more helpful.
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
	omitsSecret := c.cfg.omitsEmptySecret && c.cfg.ClientSecret.IsZero()
	if style == AuthPost && !omitsSecret {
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
	return Request{Header: header, Form: f, Secrets: c.secretsToScrub(assertion), credential: style.credentialKind()}
}
