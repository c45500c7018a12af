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

// serversPerKey is how many archives accept the tokens of each key. They share only its credential:
// each has its own origin and behaviour.
const serversPerKey = 2

// rejectionStyle says how a server rejects a token.
type rejectionStyle int

const (
	unauthorized rejectionStyle = iota // 401
	forbidden                          // 403
	signIn                             // a redirect to the login page of another host
	signInPage                         // the login page itself, with status 200
)

// fakeArchive is one server of a key. It accepts every token that is valid at the provider, unless
// one of its rejection rules applies. The world's mutex guards it.
type fakeArchive struct {
	key, n        int
	style         rejectionStyle
	responseDelay time.Duration      // time between its decision and its response
	rejections    []*activeRejection // the rules that scenarios and faults have activated
}

// activeRejection is a rule that one scenario or fault has activated. Its address identifies it for
// removal.
type activeRejection struct{ rule rejectionRule }

// rejectionRule reports whether a server rejects a request with the valid token g.
type rejectionRule func(request *clientRequest, g *tokenGrant) bool

func (a *fakeArchive) String() string { return fmt.Sprintf("%c%d", "xy"[a.n], a.key) }

func (a *fakeArchive) url() string {
	return fmt.Sprintf("https://%c.pacs.example/%d", "xy"[a.n], a.key)
}

// deniesToken reports whether the server rejects a token although it is valid at the provider.
func (a *fakeArchive) deniesToken(request *clientRequest, g *tokenGrant) bool {
	return slices.ContainsFunc(a.rejections, func(r *activeRejection) bool { return r.rule(request, g) })
}

func rejectEverything(*clientRequest, *tokenGrant) bool { return true }

func rejectOnly(g *tokenGrant) rejectionRule {
	return func(_ *clientRequest, o *tokenGrant) bool { return o == g }
}

// rejectEveryThirdRequest simulates missing permissions. It rejects every third request of each instance,
// however often that request is retried.
func rejectEveryThirdRequest() rejectionRule {
	n, forbidden := make(map[*nodeInstance]int), make(map[*clientRequest]bool)
	return func(request *clientRequest, _ *tokenGrant) bool {
		if _, known := forbidden[request]; !known {
			n[request.in]++
			forbidden[request] = n[request.in]%3 == 0
		}
		return forbidden[request]
	}
}

// rejectEveryThirdAttempt rejects every third attempt for no reason, so a retry of the same request is
// accepted.
func rejectEveryThirdAttempt() rejectionRule {
	n := 0
	return func(*clientRequest, *tokenGrant) bool { n++; return n%3 == 0 }
}

// rejectYoungerThan simulates a server whose clock is behind the provider's, or that fetches
// signing keys late. It rejects tokens granted from now on until they are minAge old.
func (w *simWorld) rejectYoungerThan(minAge time.Duration) rejectionRule {
	from := w.now()
	return func(_ *clientRequest, g *tokenGrant) bool { return g.grantedAt > from && w.now() < g.grantedAt+minAge }
}

// archiveTransport connects one instance to one server.
type archiveTransport struct {
	in *nodeInstance
	to *fakeArchive
}

// RoundTrip implements http.RoundTripper.
func (a archiveTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		io.Copy(io.Discard, req.Body)
		req.Body.Close()
	}
	resp, slow := a.handleRequest(req)
	if err := sleep(req.Context(), slow); err != nil {
		return nil, err
	}
	return resp, nil
}

// handleRequest returns the server's response and its delay. The server decides when the request
// arrives.
func (a archiveTransport) handleRequest(req *http.Request) (*http.Response, time.Duration) {
	token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
	w := a.in.node.w
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.idp.byToken[token]
	w.judge.checkSentToken(a.in, a.to, g)
	s, request := sendAttempt{at: w.now(), g: g}, req.Context().Value(requestKey{}).(*clientRequest)
	if s.rejected = g == nil || !g.isValid(s.at); !s.rejected && a.to.deniesToken(request, g) {
		s.rejected, s.denied = true, true
		w.judge.deniedAt[a.to], g.denied = s.at, true
	}
	s.ambiguous = s.rejected && a.to.style != unauthorized
	if g != nil {
		// A request that began with an earlier secret may still get a token of that secret, even a new one.
		if a.in.hasSecretOf(g) || request.startedAt > a.in.node.secretChangedAt {
			s.gen = a.in.gens[g]
			w.judge.checkReportedDeletes(a.in, g)
		}
		request.attempts = append(request.attempts, s)
	}
	if s.rejected {
		return a.to.rejectionResponse(req), a.to.responseDelay
	}
	resp := newResponse(http.StatusOK, "[]")
	resp.Request = req
	return resp, a.to.responseDelay
}

// rejectionResponse returns a rejection in the server's style. The caller must hold the world's
// mutex.
func (a *fakeArchive) rejectionResponse(req *http.Request) *http.Response {
	var resp *http.Response
	switch a.style {
	case forbidden:
		resp = newResponse(http.StatusForbidden, "")
	case signIn:
		resp = newResponse(http.StatusFound, "")
		resp.Header.Set("Location", "https://login.example/?return="+a.url())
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

// startRejecting makes server n of a key reject the valid tokens that rule selects, until undo is
// called.
func (w *simWorld) startRejecting(key, n int, rule rejectionRule) (undo func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, r := w.servers[key][n], &activeRejection{rule}
	s.rejections = append(s.rejections, r)
	d := w.records[key].beginDenial(s)
	w.events.add(s.String(), "starts to reject valid tokens")
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		s.rejections = slices.DeleteFunc(s.rejections, func(o *activeRejection) bool { return o == r })
		d.To = w.now()
		w.events.add(s.String(), "accepts valid tokens again")
	}
}

// startRejectingAll makes both servers of a key reject every token.
func (w *simWorld) startRejectingAll(key int) (undo func()) {
	x, y := w.startRejecting(key, 0, rejectEverything), w.startRejecting(key, 1, rejectEverything)
	return func() { x(); y() }
}

// setRejectionStyle changes how both servers of a key reject tokens.
func (w *simWorld) setRejectionStyle(key int, style rejectionStyle) {
	for _, s := range w.servers[key] {
		w.setServerStyle(s, style)
	}
}

// setServerStyle changes how one server rejects tokens.
func (w *simWorld) setServerStyle(s *fakeArchive, style rejectionStyle) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.style != style {
		s.style = style
	}
}

// currentGrant returns the newest valid grant of a key, or nil.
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

// isValid reports whether a grant is neither revoked nor expired.
func (g *tokenGrant) isValid(now time.Duration) bool {
	return !g.revoked && now < g.grantedAt+g.lifetime
}

// revokeGrant revokes a grant at the provider, so that no server accepts it any more. The caller
// must hold the world's mutex.
func (w *simWorld) revokeGrant(g *tokenGrant) {
	g.revoked, g.revokedAt = true, w.now()
	w.events.add("provider", "ends %v", g)
}

// revokeKey revokes all valid tokens of a key.
func (w *simWorld) revokeKey(key int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.idp.grants {
		if g.key == key && g.isValid(w.now()) {
			w.revokeGrant(g)
		}
	}
}
