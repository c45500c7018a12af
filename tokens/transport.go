package tokens

import (
	"cmp"
	"fmt"
	"net/http"
	"sync/atomic"

	"orthanc-oauth/internal/netx/netutil"
)

// Client returns an HTTP client that adds the named server's token to its requests; see
// [Source.Transport]. Its requests fail while there is no such server.
func (m *Manager) Client(server string) *http.Client {
	return &http.Client{Transport: &bearerTransport{manager: m, name: server, base: http.DefaultTransport}}
}

// Transport returns an http.RoundTripper that adds the token to every request to the source's
// server and sends it through base, or through http.DefaultTransport if base is nil. It follows every
// later change of that server, also to another origin. A request that has begun keeps its origin's token.
//
// If the server rejects the token, the request is sent again with another one, at most
// twice. A request with a body needs GetBody for that. The token is never sent along a redirect to
// another origin. If the server has a URL, requests to other origins are sent without the token.
//
// If a server rejects an upload after reading only its header and then closes the connection,
// net/http may report a failed write instead of the 401. "Expect: 100-continue" helps if the
// server's response has "Connection: close".
func (s *Source) Transport(base http.RoundTripper) http.RoundTripper {
	return &bearerTransport{manager: s.manager, name: s.name, base: cmp.Or(base, http.DefaultTransport)}
}

type bearerTransport struct {
	manager *Manager
	name    string
	base    http.RoundTripper
	last    atomic.Pointer[Source] // spares most requests the manager's lock
}

// RoundTrip implements http.RoundTripper.
func (t *bearerTransport) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	source := t.last.Load()
	if source == nil || !source.isCurrent.Load() {
		source, err = t.manager.currentSource(t.name)
		t.last.Store(source)
	}
	if err != nil {
		if req.Body != nil {
			req.Body.Close() //nolint:gosec // A RoundTripper always closes it, and the other error matters more.
		}
		return nil, fmt.Errorf("token: %w", err)
	}
	if !source.maySendToken(req) {
		return t.base.RoundTrip(req)
	}
	a := &clientAttempts{base: t.base, req: req}
	resp, _, err = source.Exchange(req, a)
	if a.sent == 0 && req.Body != nil {
		req.Body.Close() // a RoundTripper always closes it
	}
	if err != nil && a.sent == 0 {
		return nil, fmt.Errorf("token: %w", err)
	}
	return resp, err
}

// clientAttempts implements Attempts for one request of an http.Client.
type clientAttempts struct {
	base http.RoundTripper
	req  *http.Request
	sent int
}

// Repeatable implements Attempts.
func (a *clientAttempts) Repeatable() bool {
	return a.req.Body == nil || a.req.Body == http.NoBody || a.req.GetBody != nil
}

// Rewind implements Attempts.
func (a *clientAttempts) Rewind() bool { return a.Repeatable() }

// Strays implements Attempts. It is always false, because an http.Client follows every redirect,
// without the token if the target must not get it.
func (a *clientAttempts) Strays(*http.Response) bool { return false }

// Send implements Attempts. It sends a copy, because a RoundTripper must not modify its request.
func (a *clientAttempts) Send(token Token) (*http.Response, error) {
	r := a.req.Clone(a.req.Context())
	r.Header.Set("Authorization", token.Header())
	if a.sent++; a.sent > 1 && a.req.GetBody != nil {
		body, err := a.req.GetBody()
		if err != nil {
			return nil, fmt.Errorf("cannot read the request body again to retry with another token: %w", err)
		}
		r.Body = body
	}
	resp, err := a.base.RoundTrip(r)
	if resp == nil && err == nil {
		return nil, fmt.Errorf("the base transport (%T) returned neither a response nor an error", a.base)
	}
	return resp, err
}

// maySendToken reports whether the token may be sent to the request's URL.
func (s *Source) maySendToken(req *http.Request) bool {
	if s.origin != nil {
		return netutil.SameOrigin(s.origin, req.URL)
	}
	// http.Client sets Response on requests that a redirect caused.
	for r := req; r.Response != nil && r.Response.Request != nil; {
		r = r.Response.Request
		if !netutil.SameOrigin(r.URL, req.URL) {
			return false
		}
	}
	return true
}
