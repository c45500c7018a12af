package idptest

import (
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"
)

// GateConfig configures a Gate.
type GateConfig struct {
	// State says what a token is worth: IdP.State, or Introspect for a provider
	// in another process.
	State func(token string) TokenState
	// Upstream is the DICOMweb server behind the gate; its user information, if
	// any, becomes Basic credentials. Handler is used instead where it is nil.
	Upstream *url.URL
	Handler  http.Handler
	// Transport reaches Upstream; nil: one of its own, without proxies.
	Transport http.RoundTripper
}

// GateScript is how a Gate misbehaves. The zero GateScript only checks tokens.
type GateScript struct {
	// Drain makes the gate read a request's whole body before it refuses it;
	// otherwise it refuses at once, as most do.
	Drain bool `json:"drain,omitempty"`
	// RefuseNext requests get a 401 whatever their token.
	RefuseNext int `json:"refuse_next,omitempty"`
	// RejectPath makes every request whose path contains it get a 401 whatever
	// its token.
	RejectPath string `json:"refuse_path,omitempty"`
	// Forbid answers 403 to everybody.
	Forbid bool `json:"forbid,omitempty"`
	// Refuse turns down tokens that the provider stands by, with this status: 401,
	// 403, 302 (to Login) or 200 (a login page).
	Refuse int `json:"refuse,omitempty"`
	// RefuseSeen limits Refuse to the tokens that the gate has accepted before it
	// was told so: another token is let through.
	RefuseSeen bool `json:"refuse_seen,omitempty"`
	// DeadStatus replaces the 401 of a dead token; some guards answer as Refuse can.
	DeadStatus int `json:"dead_status,omitempty"`
	// Login is where a 302 leads; default a host that is not there.
	Login string `json:"login,omitempty"`
	// Delay comes before every answer; nanoseconds in JSON.
	Delay time.Duration `json:"delay,omitempty"`
}

// GateCounts is what a Gate has seen.
type GateCounts struct {
	Accepted     int `json:"accepted"`
	Missing      int `json:"missing"` // no bearer token at all
	Unknown      int `json:"unknown"`
	Expired      int `json:"expired"`
	Revoked      int `json:"revoked"`
	Scripted     int `json:"scripted"` // refused by RefuseNext or RejectPath
	RejectedLive int `json:"willful"`  // refused by Refuse
	Forbidden    int `json:"forbidden"`
	// Tokens is how many different live tokens were accepted.
	Tokens int `json:"tokens"`
}

// Refused is how many requests got no further than the gate.
func (c GateCounts) Refused() int {
	return c.Missing + c.Unknown + c.Expired + c.Revoked + c.Scripted + c.RejectedLive + c.Forbidden
}

// Gate is a streaming reverse proxy that lets only live bearer tokens through.
type Gate struct {
	state     func(string) TokenState
	next      http.Handler
	closeIdle func() // closes idle connections to the server behind

	mu             sync.Mutex
	script         GateScript
	counts         GateCounts
	acceptedTokens map[string]bool
	rejectedTokens map[string]bool // by RefuseSeen
	useLog         tokenUseLog
}

// NewGate returns a Gate that only checks tokens.
func NewGate(cfg GateConfig) *Gate {
	g := &Gate{state: cfg.State, next: cfg.Handler, closeIdle: func() {}, acceptedTokens: make(map[string]bool)}
	if cfg.Upstream == nil {
		return g
	}
	transport := cfg.Transport
	if transport == nil {
		// An Orthanc from 1.12 on closes a connection that is idle for a second, and an
		// upload that meets that end is lost.
		own := &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Second / 2, DisableCompression: true}
		transport, g.closeIdle = own, own.CloseIdleConnections
	}
	g.next = reverseProxy(cfg.Upstream, transport)
	return g
}

func reverseProxy(target *url.URL, transport http.RoundTripper) http.Handler {
	base := *target
	base.User = nil
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&base)
			r.Out.URL.RawQuery = r.In.URL.RawQuery // ReverseProxy drops what it cannot parse
			if target.User != nil {
				password, _ := target.User.Password()
				r.Out.SetBasicAuth(target.User.Username(), password)
			}
		},
		Transport:  transport,
		BufferPool: &bufferPool{},
		ErrorLog:   log.New(io.Discard, "", 0),
	}
}

// Close lets go of idle connections to the server behind the gate.
func (g *Gate) Close() { g.closeIdle() }

// bufferPool lends copy buffers of 128 KiB, so that big studies stream at the speed
// of the machine rather than of 32 KiB reads.
type bufferPool struct{ pool sync.Pool }

// Get implements httputil.BufferPool.
func (b *bufferPool) Get() []byte {
	if p, ok := b.pool.Get().(*[]byte); ok {
		return *p
	}
	return make([]byte, 128<<10)
}

// Put implements httputil.BufferPool.
func (b *bufferPool) Put(p []byte) { b.pool.Put(&p) }

// Script replaces how the gate misbehaves.
func (g *Gate) Script(s GateScript) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.script, g.rejectedTokens = s, nil
	if s.RefuseSeen {
		g.rejectedTokens = maps.Clone(g.acceptedTokens)
	}
}

// Counts returns what the gate has seen.
func (g *Gate) Counts() GateCounts {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.counts
	c.Tokens = len(g.acceptedTokens)
	return c
}

// ServeHTTP implements http.Handler.
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, s := g.authorize(r)
	if !sleepContext(r.Context(), s.Delay) {
		return
	}
	if status == statusAccepted {
		// The token is the gate's business, not that of the server behind it.
		r.Header.Del("Authorization")
		g.next.ServeHTTP(w, r)
		return
	}
	if s.Drain {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	switch status {
	case http.StatusOK:
		writeResponse(w, status, "text/html; charset=utf-8", loginPage)
		return
	case http.StatusFound:
		w.Header().Set("Location", stringOr(s.Login, "https://login.invalid/"))
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="dicomweb", error="invalid_token"`)
	}
	http.Error(w, "the bearer gate refused this request", status)
}

// statusAccepted is the status of a decision to let a request through.
const statusAccepted = 0

// authorize decides on a request and counts the decision.
func (g *Gate) authorize(r *http.Request) (status int, s GateScript) {
	token, hasToken := bearerToken(r)
	state := Unknown
	if hasToken {
		state = g.state(token) // may be a request: not under the lock
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.useLog.record(r, token, state)
	return g.decideLocked(r, token, state, hasToken), g.script
}

func (g *Gate) decideLocked(r *http.Request, token string, state TokenState, hasToken bool) int {
	s, c := &g.script, &g.counts
	dead := statusOr(s.DeadStatus, http.StatusUnauthorized)
	switch {
	case !hasToken:
		c.Missing++
		return http.StatusUnauthorized
	case s.Forbid:
		c.Forbidden++
		return http.StatusForbidden
	case s.RefuseNext > 0:
		s.RefuseNext--
		c.Scripted++
		return http.StatusUnauthorized
	case s.RejectPath != "" && strings.Contains(r.URL.Path, s.RejectPath):
		c.Scripted++
		return http.StatusUnauthorized
	case state == Unknown:
		c.Unknown++
		return dead
	case state == Expired:
		c.Expired++
		return dead
	case state == Revoked:
		c.Revoked++
		return dead
	case s.Refuse != 0 && (g.rejectedTokens == nil || g.rejectedTokens[token]):
		c.RejectedLive++
		return s.Refuse
	}
	c.Accepted++
	if len(g.acceptedTokens) < maxTokens {
		g.acceptedTokens[token] = true
	}
	return statusAccepted
}

// bearerToken returns the bearer token of a request. It wants the scheme spelled
// "Bearer", as the strictest guards do.
func bearerToken(r *http.Request) (string, bool) {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	return token, ok && token != ""
}
