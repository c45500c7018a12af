//go:build chaos

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// idpFailure is how the identity provider answers.
type idpFailure struct {
	status     int           // 0: it grants
	retryAfter time.Duration // Retry-After
	body       string        // of a 200 that grants nothing
	silent     bool          // it takes requests, and says nothing
}

// fakeProvider is the identity provider, and the truth about what it granted. The world's
// mutex guards it.
type fakeProvider struct {
	latency        time.Duration
	failure        idpFailure
	caches         int  // nodes of it that answer in turn, each with its own last token while that lives; 0: every grant is new
	repeatsRevoked bool // its nodes repeat what the provider has ended, too
	singleToken    bool // it keeps one live token of a client: a grant ends those before
	revokeNext     int  // so many more grants are ended as soon as they are made

	singleTokenUntil time.Duration // when it last ceased to keep one
	unreachable      bool          // nobody can connect
	blocked          map[int]int
	blockMode        map[int]blockingMode  // how, where not by a refused connection
	connectDelay     map[int]time.Duration // how long nodes take to connect, where it is slow
	reachableSince   map[int]time.Duration // when a node's way was there again
	grants           []*tokenGrant
	byToken          map[string]*tokenGrant
	calls            int
	healthySince     time.Duration // since when it has granted at its usual pace
	busyUntil        time.Duration // until when answers are due that it was slow with
}

// isHealthy reports whether whoever reaches the provider gets a token in time.
func (p *fakeProvider) isHealthy() bool {
	return p.failure == idpFailure{} && !p.unreachable && p.latency <= 3*time.Second && len(p.connectDelay) <= 1
}

// reachableFrom reports whether a node's own way to the provider works, and is no slower than
// others wait for it.
func (p *fakeProvider) reachableFrom(i int) bool {
	return p.blocked[i] == 0 && !p.unreachable && p.connectDelay[i] == 0
}

// tokenGrant is one acquisition.
type tokenGrant struct {
	n           int
	key         int
	token       string
	requester   *nodeInstance
	grantedAt   time.Duration // when it was asked for; its life counts from here
	requestedAt time.Duration // when the node began to ask, which a pause can make long before
	lifetime    time.Duration
	margin      time.Duration // before its end, in which it is not handed out
	id          backend.ID
	gen         uint64
	inFlight    bool // the answer is on its way
	arrivedAt   time.Duration
	revoked     bool // the provider has ended it, and no server takes it
	revokedAt   time.Duration
	denied      bool // a server has refused it by itself
	cache       int  // which of the provider's nodes keeps it
	holders     map[*nodeInstance]bool
	lost        bool // died with its last holder while others lived on
	counted     bool // its loss has been charged

	repeated   bool // by the provider
	supplanted bool // ended as another was granted
	reported   bool // somebody has complained about it
	deleted    bool // by hand
}

func (g *tokenGrant) String() string { return fmt.Sprintf("grant %d of key %d", g.n, g.key) }

// tokenPrefix begins every token, so that logs can be searched for them.
const tokenPrefix = "canarytoken"

var errDown = errors.New("process is gone")

// providerTransport is one instance's way to the token endpoint of one key.
type providerTransport struct {
	in  *nodeInstance
	key int
}

// blockingMode is what happens to a node's own traffic to the provider.
type blockingMode int

const (
	refusedConn    blockingMode = iota // the connection is refused
	droppedPackets                     // packets are swallowed once there is a connection
	captivePortal                      // a box answers in the provider's name
)

// dropTime is longer than a node looks for its way.
const dropTime = 3500 * time.Millisecond

// Probe implements provider.Prober.
func (l providerTransport) Probe(ctx context.Context) error {
	w, i := l.in.node.w, l.in.node.i
	w.mu.Lock()
	delay := w.idp.connectDelay[i]
	w.mu.Unlock()
	if err := sleep(ctx, delay); err != nil {
		return &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	_, err := l.blockedResult(ctx)
	return err
}

// blockedResult returns what a node's own way makes of a request: an error or an answer,
// neither where it leads to the provider.
func (l providerTransport) blockedResult(ctx context.Context) (*http.Response, error) {
	w, i := l.in.node.w, l.in.node.i
	w.mu.Lock()
	open, how := w.idp.blocked[i] == 0 && !w.idp.unreachable, w.idp.blockMode[i]
	if w.idp.unreachable {
		how, w.judge.unreachableAt = refusedConn, w.now()
	}
	w.mu.Unlock()
	switch {
	case open:
		return nil, nil
	case how == captivePortal:
		return newResponse(http.StatusOK, "<html>sign in to the network</html>"), nil
	case how == droppedPackets:
		if err := sleep(ctx, dropTime); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

// RoundTrip implements http.RoundTripper.
func (l providerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		io.Copy(io.Discard, req.Body)
		req.Body.Close()
	}
	ctx, w := req.Context(), l.in.node.w
	if err := l.in.waitUntilResumed(ctx); err != nil {
		return nil, err
	}
	if resp, err := l.blockedResult(ctx); resp != nil || err != nil {
		return resp, err
	}
	answer, g, wait := w.handleTokenRequest(ctx, l)
	err := sleep(ctx, wait)
	if err == nil {
		err = l.in.waitUntilResumed(ctx)
	}
	w.recordDelivery(l.in, g, err)
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// handleTokenRequest is the provider's decision, made when the request arrives: the node may
// be dead when the answer does.
func (w *simWorld) handleTokenRequest(ctx context.Context, l providerTransport) (*http.Response, *tokenGrant, time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.idp.calls++
	w.judge.checkBackoff(l.in, l.key)
	w.idp.busyUntil = max(w.idp.busyUntil, w.now()+w.idp.latency)
	m := w.idp.failure
	switch {
	case m.silent:
		w.events.add(l.in.String(), "key %d: provider says nothing", l.key)
		w.idp.busyUntil = max(w.idp.busyUntil, w.now()+provider.DefaultTimeout)
		return nil, nil, time.Hour
	case m.status != 0:
		w.events.add(l.in.String(), "key %d: provider says %d", l.key, m.status)
		resp := newResponse(m.status, m.body)
		if m.retryAfter > 0 {
			resp.Header.Set("Retry-After", fmt.Sprint(int(m.retryAfter.Seconds())))
		}
		return resp, nil, w.idp.latency
	case m.body != "":
		return newResponse(http.StatusOK, m.body), nil, w.idp.latency
	}
	g := w.issueGrant(l)
	w.records[l.key].grants = append(w.records[l.key].grants, grantEvent{w.now(), l.in, g})
	if a, ok := ctx.Value(fillAttemptKey{}).(*fillAttempt); ok {
		a.grant = g
		g.requestedAt = min(g.requestedAt, a.began)
	}
	left := g.grantedAt + g.lifetime - w.now()
	return newResponse(http.StatusOK, fmt.Sprintf(`{"access_token":%q,"token_type":"Bearer","expires_in":%d}`, g.token, int(left.Seconds()))), g, w.idp.latency
}

// issueGrant makes a token, or repeats the last of the provider's node that answers.
func (w *simWorld) issueGrant(l providerTransport) *tokenGrant {
	p, now := &w.idp, w.now()
	if g := p.cachedGrant(l.key, now); g != nil {
		w.events.add(l.in.String(), "key %d: provider repeats %v", l.key, g)
		g.repeated, g.margin = true, min(g.margin, expiryMargin(g.grantedAt+g.lifetime-now))
		return g
	}
	g := &tokenGrant{
		n: len(p.grants) + 1, key: l.key, requester: l.in, grantedAt: now, requestedAt: now, lifetime: w.o.lifetime,
		margin: expiryMargin(w.o.lifetime), inFlight: true, holders: make(map[*nodeInstance]bool), cache: p.cacheIndex(),
	}
	g.token = fmt.Sprintf("%s-%d-%d-%d", tokenPrefix, w.o.seed, l.key, g.n)
	w.judge.checkGrant(g)
	for _, old := range p.grants {
		if p.singleToken && old.key == g.key && old.isValid(now) {
			old.supplanted = true
			w.revokeGrant(old)
		}
	}
	if p.revokeNext > 0 {
		p.revokeNext--
		w.revokeGrant(g)
	}
	p.grants = append(p.grants, g)
	p.byToken[g.token] = g
	return g
}

// cacheIndex is which of the provider's caching nodes answers this call.
func (p *fakeProvider) cacheIndex() int { return p.calls % max(p.caches, 1) }

// cachedGrant returns what the provider's node that answers repeats, if it does.
func (p *fakeProvider) cachedGrant(key int, now time.Duration) *tokenGrant {
	for _, g := range slices.Backward(p.grants) {
		kept := p.caches > 0 && g.key == key && (g.cache == p.cacheIndex() || p.caches == 1)
		if kept && now+10*time.Second < g.grantedAt+g.lifetime && (p.repeatsRevoked || !g.revoked) {
			return g
		}
	}
	return nil
}

func newResponse(status int, body string) *http.Response {
	return &http.Response{
		StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(strings.NewReader(body)), ProtoMajor: 1, ProtoMinor: 1,
	}
}

func (w *simWorld) recordDelivery(in *nodeInstance, g *tokenGrant, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g == nil {
		return
	}
	g.inFlight, g.arrivedAt = false, w.now()
	if err != nil {
		w.events.add(in.String(), "%v did not arrive: %v", g, err)
	}
}

// setIdP changes the provider.
func (w *simWorld) setIdP(change func(p *fakeProvider)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	was := w.idp.isHealthy()
	change(&w.idp)
	if w.idp.isHealthy() && !was {
		w.idp.healthySince = max(w.now(), w.idp.busyUntil)
	}
}
