package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"time"

	"golang.org/x/net/idna"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// Reach says how far a failed token request got. It decides whether the failure is the provider's
// decision and concerns all nodes, or may be a problem of this node's connection.
type Reach int

// The values of Reach.
const (
	// Answered means that the provider itself refused, with a response that only an OAuth server
	// sends. The refusal applies to all nodes.
	Answered Reach = iota
	// Unreachable means that the request was not written. No token can have been issued, and
	// another node may be able to connect.
	Unreachable
	// Unanswered means that the request was written, but no response came that is certainly the
	// provider's. There was either none, or only a status that a TLS-inspecting proxy could also
	// send. A token may have been issued.
	Unanswered
)

// String returns the name of the constant in lower case.
func (r Reach) String() string {
	if r < Answered || r > Unanswered {
		return fmt.Sprintf("reach %d", int(r))
	}
	return [...]string{"answered", "unreachable", "unanswered"}[r]
}

// connectTimeout limits the total time before a token request is written: DNS, TCP, the proxy's
// CONNECT and the TLS handshake. It is long because a DNS resolver waits 5 s for each of its
// servers in turn, and may need several rounds. Callers do not depend on this timeout, because
// package tokens asks other nodes to try much earlier.
const connectTimeout = 30 * time.Second

// spareConnTimeout is how long the connection of a probe is kept for a request.
const spareConnTimeout = 5 * time.Second

// prober is an optional interface for a RoundTripper other than *http.Transport. Probe reports
// whether it can connect. See [Config].
type prober interface {
	Probe(ctx context.Context) error
}

// endpointConnector connects to a token endpoint. Each request gets a new connection, because a
// pooled one would not show whether the endpoint is reachable now.
type endpointConnector struct {
	endpoint  *url.URL
	transport *http.Transport                 // nil if custom is used
	custom    http.RoundTripper               // a RoundTripper of another type, such as a wrapper or a simulation
	spare     atomic.Pointer[http.ClientConn] // the connection of the last probe, kept for the next request
}

// newEndpointConnector returns a connector with the TLS and proxy settings of rt.
func newEndpointConnector(endpoint *url.URL, rt http.RoundTripper) *endpointConnector {
	rt = cmp.Or(rt, http.DefaultTransport)
	t, ok := rt.(*http.Transport)
	if !ok {
		return &endpointConnector{endpoint: endpoint, custom: rt}
	}
	t = t.Clone()
	// NewClientConn omits the port when it selects the proxy, so pass the full URL.
	if choose := t.Proxy; choose != nil {
		t.Proxy = func(req *http.Request) (*url.URL, error) {
			return choose((&http.Request{URL: endpoint}).WithContext(req.Context()))
		}
	}
	t.OnProxyConnectResponse = withProxyStatusCheck(t.OnProxyConnectResponse)
	return &endpointConnector{endpoint: endpoint, transport: t}
}

// proxyError means that the proxy refused a CONNECT. It keeps none of the proxy's text, which could
// repeat its credentials. The status says nothing about the provider.
type proxyError struct {
	status int
	auth   netutil.ProxyAuth
}

// Error implements error.
func (e *proxyError) Error() string {
	return fmt.Sprintf("the proxy responded to CONNECT with status %d", e.status)
}

type connectHook = func(ctx context.Context, proxy *url.URL, req *http.Request, resp *http.Response) error

func withProxyStatusCheck(previous connectHook) connectHook {
	return func(ctx context.Context, proxy *url.URL, req *http.Request, resp *http.Response) error {
		if previous != nil {
			if err := previous(ctx, proxy, req, resp); err != nil {
				return err
			}
		}
		if resp.StatusCode != http.StatusOK {
			return &proxyError{status: resp.StatusCode, auth: netutil.ParseProxyAuth(resp.Header)}
		}
		return nil
	}
}

// connect returns a connection that is ready for a request. Errors are Unreachable.
func (c *endpointConnector) connect(ctx context.Context) (*http.ClientConn, *Error) {
	if conn := c.spare.Swap(nil); conn != nil && conn.Err() == nil { // the provider has not closed it
		return conn, nil
	}
	var handshaking atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() { handshaking.Store(true) },
	})
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	limited, attempt := netutil.WithProxyAttempt(limited)
	conn, err := c.transport.NewClientConn(limited, c.endpoint.Scheme, dialAddress(c.endpoint))
	if err == nil {
		return conn, nil
	}
	if handshaking.Load() && !netutil.IsTLS(err) {
		err = fmt.Errorf("TLS handshake: %w", err) // a bare "EOF" would not say which step failed
	}
	return nil, transportError(attempt.Explain(err), Unreachable)
}

// dialAddress returns the endpoint's host and port in the form that a dialer expects.
func dialAddress(u *url.URL) string {
	host, err := idna.Lookup.ToASCII(u.Hostname())
	if err != nil {
		host = u.Hostname() // an IP address, or a name that is left to DNS to accept or not
	}
	port := cmp.Or(u.Port(), map[string]string{"http": "80"}[u.Scheme], "443")
	return net.JoinHostPort(host, port)
}

// roundTrip sends req on its own connection, which is closed with the response body. sent is a time
// just before the request was written.
func (c *endpointConnector) roundTrip(req *http.Request) (resp *http.Response, sent time.Time, e *Error) {
	if c.transport == nil {
		sent = time.Now()
		resp, e = c.roundTripCustom(req)
		return resp, sent, e
	}
	conn, unreachable := c.connect(req.Context())
	if unreachable != nil {
		return nil, sent, unreachable
	}
	sent = time.Now()
	var written atomic.Bool
	resp, err := conn.RoundTrip(withClientTrace(req, &httptrace.ClientTrace{
		WroteRequest: func(info httptrace.WroteRequestInfo) { written.Store(info.Err == nil) },
	}))
	if err != nil {
		conn.Close() //nolint:errcheck // the request error is the one to report
		return nil, sent, transportError(err, reachOfFailure(written.Load(), err))
	}
	resp.Body = &connClosingBody{resp.Body, conn}
	return resp, sent, nil
}

// connClosingBody is a response body that also closes its connection.
type connClosingBody struct {
	io.ReadCloser
	conn io.Closer
}

// Close implements io.Closer.
func (b *connClosingBody) Close() error { return errors.Join(b.ReadCloser.Close(), b.conn.Close()) }

// withClientTrace returns req with trace added to any trace that its context already has.
func withClientTrace(req *http.Request, trace *httptrace.ClientTrace) *http.Request {
	return req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
}

// roundTripCustom sends req through a custom RoundTripper. Its httptrace calls decide whether a
// failed request was written. If it makes none, the type of the error decides.
func (c *endpointConnector) roundTripCustom(req *http.Request) (*http.Response, *Error) {
	var reportsTrace, written atomic.Bool
	req.Close = true
	resp, err := c.custom.RoundTrip(withClientTrace(req, &httptrace.ClientTrace{
		GetConn:      func(string) { reportsTrace.Store(true) },
		WroteRequest: func(info httptrace.WroteRequestInfo) { reportsTrace.Store(true); written.Store(info.Err == nil) },
	}))
	if err == nil {
		return resp, nil
	}
	if !reportsTrace.Load() {
		written.Store(!netutil.IsDial(err) && !netutil.IsTLS(err))
	}
	return nil, transportError(err, reachOfFailure(written.Load(), err))
}

// proxy returns the proxy through which the endpoint is reached, or nil.
func (c *endpointConnector) proxy() *url.URL {
	if c.transport == nil || c.transport.Proxy == nil {
		return nil
	}
	proxy, err := c.transport.Proxy(new(http.Request))
	if err != nil {
		return nil
	}
	return proxy
}

// proxyPassword returns the password that is sent to the HTTP proxy, or "".
func (c *endpointConnector) proxyPassword() string {
	proxy := c.proxy()
	if proxy == nil {
		return ""
	}
	password, _ := proxy.User.Password()
	return password
}

// probe connects without sending a request. The next request uses the connection if it comes within
// spareConnTimeout.
func (c *endpointConnector) probe(ctx context.Context) *Error {
	if p, ok := c.custom.(prober); ok {
		if err := p.Probe(ctx); err != nil {
			return transportError(err, Unreachable)
		}
	}
	if c.transport == nil {
		return nil
	}
	conn, unreachable := c.connect(ctx)
	if unreachable != nil {
		return unreachable
	}
	if old := c.spare.Swap(conn); old != nil {
		old.Close() //nolint:errcheck // the connection is no longer needed
	}
	time.AfterFunc(spareConnTimeout, func() {
		defer taskgroup.Recover(nil, "close spare connection")
		if c.spare.CompareAndSwap(conn, nil) {
			conn.Close() //nolint:errcheck // the connection is no longer needed
		}
	})
	return nil
}

// reachOfFailure returns how far a request got that failed with err.
func reachOfFailure(written bool, err error) Reach {
	// With TLS 1.3, the server checks the client certificate after the client has finished its
	// handshake. A server that refuses the certificate has not read the request.
	if !written || netutil.HasTLSAlert(err, netutil.ClientCertAlerts) {
		return Unreachable
	}
	return Unanswered
}
