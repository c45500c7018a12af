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

// EndpointConfig configures an Endpoint.
type EndpointConfig struct {
	URL string // https, or http on loopback

	// Machine marks a service of the local machine, such as a cloud metadata service or an agent.
	// It may use http and is never contacted through a proxy. Its errors affect only this node,
	// because other machines have their own service.
	Machine bool

	Transport http.RoundTripper // as in Config
}

// Endpoint sends token requests other than those of [ClientCredentials], with the same limits and
// the same errors. The cloud subpackages are built on it. It is safe for concurrent use.
type Endpoint struct {
	connector       *endpointConnector
	machine         bool
	assumedLifetime time.Duration
	clock           providerClock
}

// NewEndpoint validates cfg. It sends nothing.
func NewEndpoint(cfg EndpointConfig) (*Endpoint, error) {
	parsed, err := parseEndpoint("token endpoint", cfg.URL, refuseHTTP)
	if cfg.Machine {
		parsed, err = parseMachineURL(cfg.URL)
	}
	if err != nil {
		return nil, err
	}
	e := newEndpoint(parsed, cfg.Transport, DefaultAssumedLifetime)
	if e.machine = cfg.Machine; e.machine && e.connector.transport != nil {
		e.connector.transport.Proxy = nil
	}
	return e, nil
}

func newEndpoint(u *url.URL, rt http.RoundTripper, assumed time.Duration) *Endpoint {
	return &Endpoint{connector: newEndpointConnector(u, rt), assumedLifetime: cmp.Or(max(0, assumed), DefaultAssumedLifetime)}
}

// httpPolicy says whether an endpoint on another machine may use plain http.
type httpPolicy int

const (
	refuseHTTP httpPolicy = iota // no setting allows it
	offerHTTP                    // AllowInsecure would allow it
	allowHTTP
)

func httpPolicyFor(allowInsecure bool) httpPolicy {
	if allowInsecure {
		return allowHTTP
	}
	return offerHTTP
}

// parseEndpoint validates an endpoint URL. Its errors refer to the URL as name.
func parseEndpoint(name, endpoint string, policy httpPolicy) (*url.URL, error) {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil, u.Hostname() == "":
		return nil, errors.New(name + " is not a valid URL") // the URL is not quoted, because it could contain a secret
	case u.User != nil:
		return nil, errors.New(name + " must not contain a user name or password")
	case u.Fragment != "":
		return nil, errors.New(name + " must not contain a fragment (#)")
	case u.Scheme == "https", u.Scheme == "http" && netutil.IsLoopback(u.Hostname()):
		return u, nil
	case u.Scheme != "http", policy == refuseHTTP, netutil.IsCloudLogin(u.Hostname()):
		return nil, errors.New(name + " must use https")
	case policy == offerHTTP:
		return nil, errors.New(name + " must use https, except on loopback; to send credentials and tokens unencrypted, set AllowInsecure")
	}
	return u, nil
}

// parseMachineURL validates the URL of a machine service. It allows http for addresses that are not
// routed on the internet.
func parseMachineURL(endpoint string) (*url.URL, error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return nil, errors.New("the address of this machine's identity service must be a URL with only a scheme, a host and a path")
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	isLocal := addr.IsLinkLocalUnicast() || addr.IsPrivate() || netutil.IsLoopback(u.Hostname()) || u.Hostname() == "metadata.google.internal"
	if u.Scheme == "https" || u.Scheme == "http" && isLocal {
		return u, nil
	}
	return nil, errors.New("the address of this machine's identity service must use https, or be on this machine or its local network")
}

// Request is a request to an Endpoint.
type Request struct {
	Method  string // if empty, POST if there is a body and GET otherwise
	Header  http.Header
	Form    url.Values // the body, as a form
	JSON    []byte     // the body, if Form is nil
	Secrets []string   // the secrets in this request, which are scrubbed from errors
	Proof   string     // "Name: value" of a response header that only the genuine service sends
	// Check, if set, validates the JSON body of a token response. Its error must not quote the
	// body, and counts as a lasting refusal of this machine.
	Check func(body []byte) error

	credential credentialKind // selects the hint for a refusal; otherCredential if 0
}

// Fetch requests a token. Errors are *Error values.
func (e *Endpoint) Fetch(ctx context.Context, r Request) (Response, error) {
	ctx, cancel := withTimeoutAndReserve(ctx, DefaultTimeout)
	defer cancel()
	granted, refused := e.requestToken(ctx, r)
	return granted, errorOrNil(refused)
}

// Answer is a successful response of an [Endpoint] that is not a token response.
type Answer struct {
	Body []byte    // at most 1 MiB
	At   time.Time // the time of the response on the endpoint's clock
	Sent time.Time // the local time just before the request was written
}

// Ask sends a request and returns the response without parsing it as a token. Errors are *Error
// values.
func (e *Endpoint) Ask(ctx context.Context, r Request) (a Answer, err error) {
	ctx, cancel := withTimeoutAndReserve(ctx, DefaultTimeout)
	defer cancel()
	sent, refused := e.sendRequest(ctx, r, func(resp *http.Response, body []byte) *Error {
		a.Body, a.At = body, netutil.ResponseTime(resp.Header)
		return nil
	})
	a.Sent = sent
	return a, errorOrNil(refused)
}

// Read is like Ask, but returns only the body.
func (e *Endpoint) Read(ctx context.Context, r Request) (body []byte, err error) {
	a, err := e.Ask(ctx, r)
	return a.Body, err
}

// Now returns the current time on the endpoint's clock, as estimated from its responses.
func (e *Endpoint) Now() time.Time { return e.clock.now() }

// Probe connects to the endpoint without sending a request, like ClientCredentials.Probe.
func (e *Endpoint) Probe(ctx context.Context) error {
	if probeErr := e.connector.probe(ctx); probeErr != nil {
		return e.annotateError(probeErr, nil, Request{})
	}
	return nil
}

// errorOrNil converts e to an error, so that a nil *Error becomes a nil error.
func errorOrNil(e *Error) error {
	if e == nil {
		return nil
	}
	return e
}

// withTimeoutAndReserve limits ctx to limit, and makes it end a little before its own deadline so
// that time remains to report the result.
func withTimeoutAndReserve(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		left := time.Until(end)
		limit = min(limit, left-left/reportTimeDivisor)
	}
	return context.WithTimeout(ctx, limit)
}
