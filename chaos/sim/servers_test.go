//go:build chaos

package sim

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
)

// serversPerKey is how many archives take the tokens of each key. They share its
// credential and nothing else: each has an origin and a temper of its own.
const serversPerKey = 2

// rejectionStyle is how a server turns a request down.
type rejectionStyle int

const (
	unauthorized rejectionStyle = iota // 401
	forbidden                          // 403
	signIn                             // a redirect to the login page of another host
	signInPage                         // that page itself, with a 200
)

// fakeArchive is one archive of a key. It takes what the provider has granted and not
// ended, unless it refuses that by itself. The world's mutex guards it.
type fakeArchive struct {
	key, n         int
	style          rejectionStyle
	styleChangedAt time.Duration      // when it last began or ceased to say no otherwise than with 401
	responseDelay  time.Duration      // from its decision to its answer
	rejections     []*activeRejection // by itself, by the stories and faults that want it
}

// activeRejection is what one story or fault lets a server refuse.
type activeRejection struct{ rule rejectionRule }

// rejectionRule tells sendings apart: of which request, and with which token.
type rejectionRule func(q *clientRequest, g *tokenGrant) bool

func (s *fakeArchive) String() string { return fmt.Sprintf("%c%d", "xy"[s.n], s.key) }

func (s *fakeArchive) url() string {
	return fmt.Sprintf("https://%c.pacs.example/%d", "xy"[s.n], s.key)
}

// deniesToken reports whether the server refuses a token that the provider stands by.
func (s *fakeArchive) deniesToken(q *clientRequest, g *tokenGrant) bool {
	return slices.ContainsFunc(s.rejections, func(r *activeRejection) bool { return r.rule(q, g) })
}

func rejectEverything(*clientRequest, *tokenGrant) bool { return true }

func rejectOnly(g *tokenGrant) rejectionRule {
	return func(_ *clientRequest, o *tokenGrant) bool { return o == g }
}

// everyThirdRequest is what is not allowed: every third request of each instance, however
// often it is sent.
func everyThirdRequest() rejectionRule {
	n, forbidden := make(map[*nodeInstance]int), make(map[*clientRequest]bool)
	return func(q *clientRequest, _ *tokenGrant) bool {
		if _, known := forbidden[q]; !known {
			n[q.in]++
			forbidden[q] = n[q.in]%3 == 0
		}
		return forbidden[q]
	}
}

// everyThirdAttempt is a server that refuses every third sending for no reason, and takes
// the same request when it is sent again.
func everyThirdAttempt() rejectionRule {
	n := 0
	return func(*clientRequest, *tokenGrant) bool { n++; return n%3 == 0 }
}

// rejectYoungerThan is a server whose clock is behind the provider's, or that fetches its keys late:
// from now on it takes a new token only so long after its grant.
func (w *simWorld) rejectYoungerThan(minAge time.Duration) rejectionRule {
	from := w.now()
	return func(_ *clientRequest, g *tokenGrant) bool { return g.grantedAt > from && w.now() < g.grantedAt+minAge }
}

// archiveTransport is one instance's way to one server.
type archiveTransport struct {
	in *nodeInstance
	to *fakeArchive
}

// RoundTrip implements http.RoundTripper.
func (r archiveTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		io.Copy(io.Discard, req.Body)
		req.Body.Close()
	}
	resp, slow := r.handleRequest(req)
	if err := sleep(req.Context(), slow); err != nil {
		return nil, err
	}
	return resp, nil
}

// handleRequest is the server's decision, made when the request arrives.
func (r archiveTransport) handleRequest(req *http.Request) (*http.Response, time.Duration) {
	token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
	w := r.in.node.w
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.idp.byToken[token]
	w.judge.checkSentToken(r.in, r.to, g)
	s, q := sendAttempt{at: w.now(), g: g}, req.Context().Value(requestKey{}).(*clientRequest)
	if s.rejected = g == nil || !g.isValid(s.at); !s.rejected && r.to.deniesToken(q, g) {
		s.rejected, s.denied = true, true
		w.judge.deniedAt[r.to], g.denied = s.at, true
	}
	s.ambiguous = s.rejected && r.to.style != unauthorized
	if g != nil {
		s.gen = r.in.gens[g]
		q.attempts = append(q.attempts, s)
	}
	if s.rejected {
		return r.to.rejectionResponse(req), r.to.responseDelay
	}
	resp := newResponse(http.StatusOK, "[]")
	resp.Request = req
	return resp, r.to.responseDelay
}

// rejectionResponse is the server's no. The caller holds the world's mutex.
func (s *fakeArchive) rejectionResponse(req *http.Request) *http.Response {
	var resp *http.Response
	switch s.style {
	case forbidden:
		resp = newResponse(http.StatusForbidden, "")
	case signIn:
		resp = newResponse(http.StatusFound, "")
		resp.Header.Set("Location", "https://login.example/?return="+s.url())
	case signInPage:
		resp = newResponse(http.StatusOK, "<!doctype html><title>Sign in</title>")
		resp.Header.Set("Content-Type", "text/html; charset=utf-8")
	default:
		resp = newResponse(http.StatusUnauthorized, "")
		resp.Header.Set("WWW-Authenticate", `Bearer error="invalid_token"`)
	}
	resp.Request = req
	return resp
}

// startRejecting lets a server refuse tokens by itself, until undo is called.
func (w *simWorld) startRejecting(key, n int, rule rejectionRule) (undo func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, r := w.servers[key][n], &activeRejection{rule}
	s.rejections = append(s.rejections, r)
	d := w.records[key].beginDenial(s)
	w.events.add(s.String(), "refuses by itself")
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		s.rejections = slices.DeleteFunc(s.rejections, func(o *activeRejection) bool { return o == r })
		d.To = w.now()
		w.events.add(s.String(), "takes again what the provider stands by")
	}
}

// startRejectingAll lets both servers of a key refuse everything.
func (w *simWorld) startRejectingAll(key int) (undo func()) {
	x, y := w.startRejecting(key, 0, rejectEverything), w.startRejecting(key, 1, rejectEverything)
	return func() { x(); y() }
}

// setRejectionStyle changes how both servers of a key say no.
func (w *simWorld) setRejectionStyle(key int, style rejectionStyle) {
	for _, s := range w.servers[key] {
		w.setServerStyle(s, style)
	}
}

// setServerStyle changes how one server says no.
func (w *simWorld) setServerStyle(s *fakeArchive, style rejectionStyle) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.style != style {
		s.style, s.styleChangedAt = style, w.now()
	}
}

// currentGrant returns the newest grant of a key that the provider stands by.
func (w *simWorld) currentGrant(key int) *tokenGrant {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range slices.Backward(w.idp.grants) {
		if g.key == key && g.isValid(w.now()) {
			return g
		}
	}
	return nil
}

// isValid reports whether the provider stands by a grant.
func (g *tokenGrant) isValid(now time.Duration) bool {
	return !g.revoked && now < g.grantedAt+g.lifetime
}

// revokeGrant lets the provider end a grant: no server takes it any more. The caller
// holds the world's mutex.
func (w *simWorld) revokeGrant(g *tokenGrant) {
	g.revoked, g.revokedAt = true, w.now()
	w.events.add("provider", "ends %v", g)
}

// revokeKey lets the provider end the live tokens of a key.
func (w *simWorld) revokeKey(key int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.idp.grants {
		if g.key == key && g.isValid(w.now()) {
			w.revokeGrant(g)
		}
	}
}
