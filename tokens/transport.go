package tokens

import (
	"fmt"
	"net/http"

	"orthanc-oauth/internal/netx/netutil"
)

// Transport returns an http.RoundTripper that sends the token with every
// request to the source's server, over base (http.DefaultTransport when nil). A
// request that the server refuses is sent again with another token, at most
// MaxReplays times and if its body can be had again (GetBody). The token goes to no other host: neither
// where a redirect leads nor, if SourceConfig.URL is set, anywhere but there.
func (s *Source) Transport(base http.RoundTripper) http.RoundTripper {
	if base == nil {
		base = http.DefaultTransport
	}
	return &bearerTransport{source: s, base: base}
}

type bearerTransport struct {
	source *Source
	base   http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *bearerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !t.maySendToken(req) {
		return t.base.RoundTrip(req)
	}
	a := &clientAttempts{base: t.base, req: req}
	resp, _, err := t.source.Exchange(req, a)
	if a.sent == 0 && req.Body != nil {
		req.Body.Close() // a RoundTripper always closes it
	}
	if err != nil && a.sent == 0 {
		return nil, fmt.Errorf("token: %w", err)
	}
	return resp, err
}

// clientAttempts sends one request of an http.Client.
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

// Strays implements Attempts: an http.Client follows every redirect, without the
// token where it must not go.
func (a *clientAttempts) Strays(*http.Response) bool { return false }

// Send implements Attempts. It sends a copy, as a RoundTripper must not change its
// request.
func (a *clientAttempts) Send(token Token) (*http.Response, error) {
	r := a.req.Clone(a.req.Context())
	r.Header.Set("Authorization", token.Header())
	if a.sent++; a.sent > 1 && a.req.GetBody != nil {
		body, err := a.req.GetBody()
		if err != nil {
			return nil, fmt.Errorf("body for replay: %w", err)
		}
		r.Body = body
	}
	return a.base.RoundTrip(r)
}

// maySendToken reports whether the token may go where the request goes.
func (t *bearerTransport) maySendToken(req *http.Request) bool {
	if o := t.source.manager.readyCredential(t.source).origin; o != nil {
		return netutil.SameOrigin(o, req.URL)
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
