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

// Reach is how far a failed token request came. It decides for whom the failure
// speaks: for the provider, or for the way of one node to it.
type Reach int

// How far a failed token request came.
const (
	// Answered: the provider itself said no, in words that only an OAuth server
	// uses. Its answer binds everybody.
	Answered Reach = iota
	// Unreachable: the request was not written. No token can have been issued, and
	// another node may have a way.
	Unreachable
	// Unanswered: the request was written, and nothing came back that only the
	// provider can have said: nothing at all, or a status line, which a box that
	// inspects TLS writes as well. A token may have been issued.
	Unanswered
)

// String returns the name of the constant in lower case.
func (r Reach) String() string {
	if r < Answered || r > Unanswered {
		return fmt.Sprintf("reach %d", int(r))
	}
	return [...]string{"answered", "unreachable", "unanswered"}[r]
}

// connectTimeout bounds all that comes before a token request is written, together: DNS,
// connect, the proxy's CONNECT, the TLS handshake. A resolver asks its second server after
// 5 s, and its first one again after all. Other nodes are asked long before.
const connectTimeout = 30 * time.Second

// spareConnTimeout is how long a connection that was made without a request waits for one.
const spareConnTimeout = 5 * time.Second

// Prober is what a RoundTripper other than *http.Transport implements to say
// whether it can connect. See [Config].
type Prober interface {
	Probe(ctx context.Context) error
}

// endpointConnector leads to the token endpoint. Each request has a connection of its own: one
// that was kept would say nothing of the way as it is now.
type endpointConnector struct {
	endpoint  *url.URL
	transport *http.Transport                 // nil where other is used
	custom    http.RoundTripper               // what is not an *http.Transport: wrapped, or simulated
	spare     atomic.Pointer[http.ClientConn] // the last probe's, for the request that follows
}

// newEndpointConnector takes over the TLS and proxy settings of rt.
func newEndpointConnector(endpoint *url.URL, rt http.RoundTripper) *endpointConnector {
	if rt == nil {
		rt = http.DefaultTransport
	}
	t, ok := rt.(*http.Transport)
	if !ok {
		return &endpointConnector{endpoint: endpoint, custom: rt}
	}
	t = t.Clone()
	// NewClientConn asks for the proxy of a URL without port.
	if choose := t.Proxy; choose != nil {
		t.Proxy = func(req *http.Request) (*url.URL, error) {
			return choose((&http.Request{URL: endpoint}).WithContext(req.Context()))
		}
	}
	t.OnProxyConnectResponse = checkProxyConnect(t.OnProxyConnectResponse)
	return &endpointConnector{endpoint: endpoint, transport: t}
}

// proxyError is a CONNECT that the proxy refused. Its status says nothing of the
// provider, and its text could repeat the proxy's credentials.
type proxyError struct{ status int }

// Error implements error.
func (e *proxyError) Error() string {
	return fmt.Sprintf("the proxy answered CONNECT with status %d", e.status)
}

type connectHook = func(ctx context.Context, proxy *url.URL, req *http.Request, resp *http.Response) error

func checkProxyConnect(previous connectHook) connectHook {
	return func(ctx context.Context, proxy *url.URL, req *http.Request, resp *http.Response) error {
		if previous != nil {
			if err := previous(ctx, proxy, req, resp); err != nil {
				return err
			}
		}
		if resp.StatusCode != http.StatusOK {
			return &proxyError{resp.StatusCode}
		}
		return nil
	}
}

// connect does all that comes before a request. A failure is Unreachable.
func (l *endpointConnector) connect(ctx context.Context) (*http.ClientConn, *Error) {
	if conn := l.spare.Swap(nil); conn != nil && conn.Err() == nil { // the provider has not closed it
		return conn, nil
	}
	var handshaking atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() { handshaking.Store(true) },
	})
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	limited, attempt := netutil.WithProxyAttempt(limited)
	conn, err := l.transport.NewClientConn(limited, l.endpoint.Scheme, dialAddress(l.endpoint))
	if err == nil {
		attempt.Reached()
		return conn, nil
	}
	if handshaking.Load() && !netutil.IsTLS(err) {
		err = fmt.Errorf("TLS handshake: %w", err) // "EOF" alone says nothing
	}
	return nil, transportError(attempt.Explain(err), Unreachable)
}

// dialAddress is the endpoint's host and port as a dialer wants them.
func dialAddress(u *url.URL) string {
	host, err := idna.Lookup.ToASCII(u.Hostname())
	if err != nil {
		host = u.Hostname() // an IP address, or a name that DNS has to judge
	}
	port := cmp.Or(u.Port(), map[string]string{"http": "80"}[u.Scheme], "443")
	return net.JoinHostPort(host, port)
}

// roundTrip sends req on a connection of its own, which ends with the body of the
// answer. Sent is a moment before any of it was written.
func (l *endpointConnector) roundTrip(req *http.Request) (resp *http.Response, sent time.Time, e *Error) {
	if l.transport == nil {
		sent = time.Now()
		resp, e = l.roundTripCustom(req)
		return resp, sent, e
	}
	conn, unreachable := l.connect(req.Context())
	if unreachable != nil {
		return nil, sent, unreachable
	}
	sent = time.Now()
	var written atomic.Bool
	resp, err := conn.RoundTrip(withClientTrace(req, &httptrace.ClientTrace{
		WroteRequest: func(info httptrace.WroteRequestInfo) { written.Store(info.Err == nil) },
	}))
	if err != nil {
		conn.Close() //nolint:errcheck // it has failed
		return nil, sent, transportError(err, reachOfFailure(written.Load(), err))
	}
	resp.Body = &connClosingBody{resp.Body, conn}
	return resp, sent, nil
}

// connClosingBody closes the connection with the body that came over it.
type connClosingBody struct {
	io.ReadCloser
	conn io.Closer
}

// Close implements io.Closer.
func (b *connClosingBody) Close() error { return errors.Join(b.ReadCloser.Close(), b.conn.Close()) }

// withClientTrace returns the request with a trace, which is asked beside one that the
// caller has.
func withClientTrace(req *http.Request, trace *httptrace.ClientTrace) *http.Request {
	return req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
}

// roundTripCustom sends req by a RoundTripper that this package cannot look into.
// What it tells httptrace is believed; one that tells nothing is judged by its
// error.
func (l *endpointConnector) roundTripCustom(req *http.Request) (*http.Response, *Error) {
	var reportsTrace, written atomic.Bool
	req.Close = true
	resp, err := l.custom.RoundTrip(withClientTrace(req, &httptrace.ClientTrace{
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

// proxyPassword is what a proxy on the way is sent.
func (l *endpointConnector) proxyPassword() string {
	if l.transport == nil || l.transport.Proxy == nil {
		return ""
	}
	proxy, err := l.transport.Proxy(new(http.Request))
	if err != nil || proxy == nil {
		return ""
	}
	password, _ := proxy.User.Password()
	return password
}

// probe connects and sends nothing. The next request takes the connection, if it comes at
// once.
func (l *endpointConnector) probe(ctx context.Context) *Error {
	if p, ok := l.custom.(Prober); ok {
		if err := p.Probe(ctx); err != nil {
			return transportError(err, Unreachable)
		}
	}
	if l.transport == nil {
		return nil
	}
	conn, unreachable := l.connect(ctx)
	if unreachable != nil {
		return unreachable
	}
	if old := l.spare.Swap(conn); old != nil {
		old.Close() //nolint:errcheck // it has served
	}
	time.AfterFunc(spareConnTimeout, func() {
		defer taskgroup.Recover(nil, "close spare connection")
		if l.spare.CompareAndSwap(conn, nil) {
			conn.Close() //nolint:errcheck // it has served
		}
	})
	return nil
}

// reachOfFailure says how far a request came that ended with err.
func reachOfFailure(written bool, err error) Reach {
	// With TLS 1.3 a server looks at our certificate when for us the handshake is
	// over. One that refuses it has read no request.
	if !written || netutil.SaysAlert(err, netutil.RefusedCertificate) {
		return Unreachable
	}
	return Unanswered
}
