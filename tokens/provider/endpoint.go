package provider

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// EndpointConfig describes an address that gives tokens.
type EndpointConfig struct {
	URL string // https, or http on loopback

	// Machine says that a service of the machine answers: a metadata service, or an
	// agent. It may speak http, is never asked by way of a proxy, and what it says binds
	// this node only: another machine has a service of its own.
	Machine bool

	AssumedLifetime time.Duration     // DefaultAssumedLifetime when 0
	Transport       http.RoundTripper // as in Config
}

// Endpoint is an address that gives tokens for other requests than those of
// [ClientCredentials]. What is asked there has the same bounds and fails in the same
// way. It is safe for concurrent use.
type Endpoint struct {
	connector       *endpointConnector
	machine         bool
	assumedLifetime time.Duration
	clock           providerClock
}

// NewEndpoint validates cfg. It sends nothing.
func NewEndpoint(cfg EndpointConfig) (*Endpoint, error) {
	parsed, err := parseEndpoint("token endpoint", cfg.URL)
	if cfg.Machine {
		parsed, err = parseMachineURL(cfg.URL)
	}
	if err != nil {
		return nil, err
	}
	e := newEndpoint(parsed, cfg.Transport, cfg.AssumedLifetime)
	if e.machine = cfg.Machine; e.machine && e.connector.transport != nil {
		e.connector.transport.Proxy = nil
	}
	return e, nil
}

func newEndpoint(u *url.URL, rt http.RoundTripper, assumed time.Duration) *Endpoint {
	return &Endpoint{connector: newEndpointConnector(u, rt), assumedLifetime: cmp.Or(max(0, assumed), DefaultAssumedLifetime)}
}

// parseEndpoint reads the URL of what an error calls by its name.
func parseEndpoint(name, endpoint string) (*url.URL, error) {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil, u.Hostname() == "":
		return nil, errors.New(name + " is not a valid URL") // the text could hold a secret
	case u.User != nil:
		return nil, errors.New(name + " holds user info")
	case u.Fragment != "":
		return nil, errors.New(name + " holds a fragment")
	case u.Scheme == "https", u.Scheme == "http" && netutil.IsLoopback(u.Hostname()):
		return u, nil
	}
	return nil, errors.New(name + " is not https, which only loopback may go without")
}

// parseMachineURL takes http to addresses that no router of the internet forwards.
func parseMachineURL(endpoint string) (*url.URL, error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return nil, errors.New("address of the machine's own service is not a URL of scheme, host and path")
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	isLocal := addr.IsLinkLocalUnicast() || addr.IsPrivate() || netutil.IsLoopback(u.Hostname()) || u.Hostname() == "metadata.google.internal"
	if u.Scheme == "https" || u.Scheme == "http" && isLocal {
		return u, nil
	}
	return nil, errors.New("address of the machine's own service is neither https nor of this machine or its network")
}

// Request is what an Endpoint is asked.
type Request struct {
	Method  string // GET when empty, or POST where something is posted
	Header  http.Header
	Form    url.Values // posted
	JSON    []byte     // posted, where there is no form
	Secrets []string   // what nobody is to read of all this, cut out of whatever is told
	Proof   string     // "Name: value" of a header without which it is not the service that answers
	// Check judges the JSON beside a token that is granted. Its error has no word of it.
	Check func(body []byte) error
}

// Fetch asks for a token. A failure is an *Error.
func (e *Endpoint) Fetch(ctx context.Context, r Request) (Response, error) {
	ctx, cancel := withTimeoutAndReserve(ctx, DefaultTimeout)
	defer cancel()
	granted, refused := e.requestToken(ctx, r)
	return granted, errorOrNil(refused)
}

// Answer is what an [Endpoint] gave where that is no token by itself.
type Answer struct {
	Body []byte    // at most 1 MiB
	At   time.Time // by the clock of whoever answered
	Sent time.Time // before the request was written, by ours
}

// Ask asks for something else. A failure is an *Error.
func (e *Endpoint) Ask(ctx context.Context, r Request) (a Answer, err error) {
	ctx, cancel := withTimeoutAndReserve(ctx, DefaultTimeout)
	defer cancel()
	sent, refused := e.sendRequest(ctx, r, func(resp *http.Response, body []byte) *Error {
		a.Body, a.At = body, responseTime(resp.Header)
		return nil
	})
	a.Sent = sent
	return a, errorOrNil(refused)
}

// Read is Ask for the body alone.
func (e *Endpoint) Read(ctx context.Context, r Request) (body []byte, err error) {
	a, err := e.Ask(ctx, r)
	return a.Body, err
}

// Now is the time by the clock of whoever answers, as far as its answers have told it.
func (e *Endpoint) Now() time.Time { return e.clock.now() }

// Probe reaches the endpoint and sends no request, as ClientCredentials.Probe does.
func (e *Endpoint) Probe(ctx context.Context) error {
	if probeErr := e.connector.probe(ctx); probeErr != nil {
		return e.annotateError(probeErr, nil, Request{})
	}
	return nil
}

// errorOrNil keeps a nil *Error from becoming an error.
func errorOrNil(e *Error) error {
	if e == nil {
		return nil
	}
	return e
}

// withTimeoutAndReserve bounds ctx by limit, and by what it has itself less the time for telling
// the result.
func withTimeoutAndReserve(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		left := time.Until(end)
		limit = min(limit, left-left/reportTimeDivisor)
	}
	return context.WithTimeout(ctx, limit)
}
