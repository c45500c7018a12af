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
	// State returns the state of a token. Use IdP.State, or Introspect for a provider in another
	// process.
	State func(token string) TokenState
	// Upstream is the DICOMweb server behind the gate. Its user information, if any, is sent as
	// Basic credentials. If Upstream is nil, Handler serves the requests instead.
	Upstream *url.URL
	Handler  http.Handler
	// Transport connects to Upstream. If it is nil, the gate creates a transport that uses no
	// proxy.
	Transport http.RoundTripper
}

// GateScript describes how a Gate misbehaves. With the zero GateScript, the gate only checks
// tokens.
type GateScript struct {
	// Drain makes the gate read a request's whole body before it rejects the request. Otherwise it
	// rejects at once, as most real gateways do.
	Drain bool `json:"drain,omitempty"`
	// RejectNext is the number of upcoming requests that get a 401, whatever their token.
	RejectNext int `json:"refuse_next,omitempty"`
	// RejectPath makes every request whose path contains this string get a 401, whatever its token.
	RejectPath string `json:"refuse_path,omitempty"`
	// Forbid makes every request with a token get a 403.
	Forbid bool `json:"forbid,omitempty"`
	// RejectStatus, if set, makes the gate reject live tokens with this status: 401, 403, 302 (a
	// redirect to Login) or 200 (a login page).
	RejectStatus int `json:"refuse,omitempty"`
	// RejectSeen limits RejectStatus to the tokens that the gate accepted before it got this
	// script. Other tokens are accepted.
	RejectSeen bool `json:"refuse_seen,omitempty"`
	// DeadStatus, if set, replaces the 401 for an unknown, expired or revoked token. It accepts the
	// same values as RejectStatus, because some real gateways answer such tokens with 403, a
	// redirect or a login page.
	DeadStatus int `json:"dead_status,omitempty"`
	// Login is the target of a 302. The default is a host that does not exist.
	Login string `json:"login,omitempty"`
	// Delay is the wait before every response; nanoseconds in JSON.
	Delay time.Duration `json:"delay,omitempty"`
}

// GateCounts counts the requests to a Gate by their outcome.
type GateCounts struct {
	Accepted     int `json:"accepted"`
	Missing      int `json:"missing"` // no bearer token at all
	Unknown      int `json:"unknown"`
	Expired      int `json:"expired"`
	Revoked      int `json:"revoked"`
	Scripted     int `json:"scripted"` // rejected because of RejectNext or RejectPath
	RejectedLive int `json:"willful"`  // rejected because of RejectStatus
	Forbidden    int `json:"forbidden"`
	// Tokens is how many different live tokens were accepted.
	Tokens int `json:"tokens"`
}

// Rejected returns how many requests the gate did not forward.
func (c GateCounts) Rejected() int {
	return c.Missing + c.Unknown + c.Expired + c.Revoked + c.Scripted + c.RejectedLive + c.Forbidden
}

// Gate is a streaming reverse proxy that lets only live bearer tokens through.
type Gate struct {
	state     func(string) TokenState
	next      http.Handler
	closeIdle func() // closes idle connections to the upstream server

	mu             sync.Mutex
	script         GateScript
	counts         GateCounts
	acceptedTokens map[string]bool
	rejectedTokens map[string]bool // the tokens that RejectSeen applies to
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
		// Orthanc 1.12 and later close a connection that has been idle for a second. An upload that
		// starts on the connection at that moment would be lost, so the gate closes idle
		// connections after half a second.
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

// Close closes idle connections to the upstream server.
func (g *Gate) Close() { g.closeIdle() }

// bufferPool provides copy buffers of 128 KiB. With the default of 32 KiB, the size of the reads
// would limit how fast large studies stream.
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

// Script replaces the gate's script.
func (g *Gate) Script(s GateScript) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.script, g.rejectedTokens = s, nil
	if s.RejectSeen {
		g.rejectedTokens = maps.Clone(g.acceptedTokens)
	}
}

// Counts returns the counts of requests so far.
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
		// The token is meant for the gate, not for the upstream server.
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

// statusAccepted is the status with which authorize lets a request through.
const statusAccepted = 0

// authorize decides whether to let a request through, and counts the decision. It returns
// statusAccepted or the status with which to reject the request. It also returns a copy of the
// current script.
func (g *Gate) authorize(r *http.Request) (status int, s GateScript) {
	token, hasToken := bearerToken(r)
	state := Unknown
	if hasToken {
		state = g.state(token) // this may send a request, so the lock must not be held
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.useLog.record(r, token, state)
	return g.rejectionStatusLocked(r, token, state, hasToken), g.script
}

func (g *Gate) rejectionStatusLocked(r *http.Request, token string, state TokenState, hasToken bool) int {
	s, c := &g.script, &g.counts
	dead := statusOr(s.DeadStatus, http.StatusUnauthorized)
	switch {
	case !hasToken:
		c.Missing++
		return http.StatusUnauthorized
	case s.Forbid:
		c.Forbidden++
		return http.StatusForbidden
	case s.RejectNext > 0:
		s.RejectNext--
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
	case s.RejectStatus != 0 && (g.rejectedTokens == nil || g.rejectedTokens[token]):
		c.RejectedLive++
		return s.RejectStatus
	}
	c.Accepted++
	if len(g.acceptedTokens) < maxTokens {
		g.acceptedTokens[token] = true
	}
	return statusAccepted
}

// bearerToken returns the bearer token of a request. Like the strictest real gateways, it requires
// the scheme to be spelled exactly "Bearer".
func bearerToken(r *http.Request) (string, bool) {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	return token, ok && token != ""
}
