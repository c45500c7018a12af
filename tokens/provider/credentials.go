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

// tellingShare is the part of the caller's time that is left to tell it the result.
const tellingShare = 20

// refusalBodyTimeout bounds reading a refusal's body, which only refines what
// its status says: a dripping one must not use up the flight.
const refusalBodyTimeout = 2 * time.Second

// maxRefusal is how much of a refusal's body is read: more than any reason takes.
const maxRefusal = 64 << 10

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
	cfg  *Config
	form *url.Values
	at   *Endpoint
	// worked is the style that an answer proved right; auto only.
	worked atomic.Pointer[AuthStyle]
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
	f := form(cfg)
	return &ClientCredentials{cfg: &cfg, form: &f, at: newEndpoint(endpoint, cfg.Transport, cfg.AssumedLifetime)}, nil
}

func form(cfg Config) url.Values {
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
	ctx, cancel := within(ctx, c.cfg.Timeout)
	defer cancel()
	if c.cfg.AuthStyle.asserts() {
		return c.fetchWithAssertion(ctx)
	}
	var told *Error
	for n, style := range c.styles() {
		r, refused := c.request(ctx, style, c.cfg.Assertion)
		if refused == nil {
			r.Requests = n + 1
			return c.granted(style, r), nil
		}
		told = saysMore(told, refused)
		told.Requests = n + 1
		if !otherStyleMayWork(refused) || !timeLeft(ctx) {
			break
		}
	}
	if otherStyleMayWork(told) {
		c.worked.Store(nil) // providers get reconfigured: the next call finds out anew
	}
	return Response{}, told
}

// Probe reaches the token endpoint and sends no request: DNS, connect, the proxy's
// CONNECT, the TLS handshake, 30 s in all. A failure is an *Error that is Unreachable,
// and so is an assertion that cannot be made.
func (c *ClientCredentials) Probe(ctx context.Context) error {
	if _, e := c.assert(c.cfg.AuthStyle, c.cfg.Assertion); e != nil {
		return e
	}
	return c.at.Probe(ctx)
}

// timeLeft reports whether another request is worth sending.
func timeLeft(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return !ok || time.Until(end) >= finishTime
}

func (c *ClientCredentials) granted(style AuthStyle, r Response) Response {
	if c.cfg.AuthStyle == AuthAuto {
		c.worked.Store(&style)
	}
	return r
}

// request sends one request and reads its answer.
func (c *ClientCredentials) request(ctx context.Context, style AuthStyle, by Asserter) (Response, *Error) {
	assertion, e := c.assert(style, by)
	if e != nil {
		return Response{}, e
	}
	r, e := c.at.token(ctx, c.build(style, assertion))
	if e != nil && c.cfg.Assertion != nil && e.OAuthError == "invalid_client" && !e.clue.specific {
		e.Hint = hintAssertion
	}
	return r, e
}

// minParam is the shortest value of a parameter that is taken for a secret. Shorter
// ones would be found in every text.
const minParam = 4

// secrets are what a request carries and nobody is to read: of an assertion the
// signature, without which it proves nothing. What stands before it repeats names that
// help in a provider's words.
func (c *ClientCredentials) secrets(assertion string) []string {
	sent := []string{c.cfg.ClientSecret.Reveal(), assertion[strings.LastIndexByte(assertion, '.')+1:]}
	for _, values := range c.cfg.EndpointParams {
		for _, v := range values {
			if len(v) >= minParam {
				sent = append(sent, v)
			}
		}
	}
	return sent
}

func (c *ClientCredentials) build(style AuthStyle, assertion string) Request {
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
		basic.SetBasicAuth(formEncoded(*c.cfg))
	case AuthBasicRaw:
		basic.SetBasicAuth(c.cfg.ClientID, c.cfg.ClientSecret.Reveal())
	}
	return Request{Header: header, Form: f, Secrets: c.secrets(assertion)}
}
