package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
)

// Config configures a Proxy. Zero values mean the defaults; only Authorize is
// required.
type Config struct {
	// Authorize checks a caller's credentials: nil, or httpauth.ErrBusy,
	// or any other error where they are not right.
	Authorize func(*http.Request) error
	// Realm, if not empty, lets a request without credentials be answered with 401
	// and a Basic challenge, as people's own HTTP clients expect of the sidecar.
	// Orthanc must never see one.
	Realm string
	// TokenNames are headers and arguments of a query by which the host of this process
	// knows a caller, beside those that everybody knows.
	TokenNames []string

	// Private says that only people who may see patients get the failures: then they have the
	// archive's own words.
	Private bool

	ReplayBytes      int64         // kept of each upload for a second attempt
	ReplayTotalBytes int64         // kept of all together; see replayBudget
	IdleTimeout      time.Duration // a transfer on which no byte moves, unless Upstream.Silence says more; 5 min

	WaitLimits WaitLimits

	Version string // for the envelope of error bodies
	Metrics *Metrics
	Log     *slog.Logger

	extendedTokenNames *atomic.Pointer[[]string] // see AddTokenNames
}

// Upstream is one DICOMweb server.
type Upstream struct {
	Name      string
	URL       *url.URL // the base of what callers may reach
	Source    *tokens.Source
	Transport http.RoundTripper // see NewTransport
	Headers   map[string]string // of every request; their values may be secret

	Timeout       time.Duration // after which callers give up; 0: not known
	Silence       time.Duration // for so long no byte need move; 0: as Config says
	SendRequestID bool          // in X-Request-Id

	// LimitOf returns what the server never does that a request asks for, "" for nothing. It
	// explains refusals. It may be nil.
	LimitOf func(method string, target *url.URL, length int64) string
}

// Proxy is the data path. It is an http.Handler for /{server}/rest.
type Proxy struct {
	cfg       Config
	upstreams atomic.Pointer[map[string]*upstream]
	pool      *bufferPool
	budget    *replayBudget
	waits     *waitLimiter
	findJob   func(Failure) (id string) // nil outside of Orthanc
	denials   httpauth.Refusals

	requests *taskgroup.Group // requests
}

type upstream struct {
	Upstream
	proxy   *Proxy
	cookies cookieNamespace
	health  *archiveHealth
	quirks  *upstreamQuirks

	failures        *failureLog
	replay          *replayAccount
	connsRecycledAt atomic.Int64 // when its connections last were, Unix time in ns

	slowTokenUntil atomic.Int64 // Unix time in ns; see slowTokenMemory
}

var errBadURL = errors.New("is not a valid URL")

// New returns a Proxy without upstreams.
func New(cfg Config) (*Proxy, error) {
	if cfg.Authorize == nil {
		return nil, errors.New("proxy: Authorize is missing; tokens would be lent to everybody")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Metrics == nil {
		cfg.Metrics, _ = NewMetrics(nil)
	}
	cfg.extendedTokenNames = new(atomic.Pointer[[]string])
	cfg.IdleTimeout = orDefault(cfg.IdleTimeout, 5*time.Minute)
	p := &Proxy{cfg: cfg, pool: newBufferPool(), budget: newReplayBudget(cfg.ReplayTotalBytes), requests: taskgroup.New(cfg.Log)}
	p.waits = &waitLimiter{WaitLimits: cfg.WaitLimits, log: cfg.Log}
	p.upstreams.Store(&map[string]*upstream{})
	return p, nil
}

// SetUpstreams replaces the servers. Requests under way go on as they began. On
// an error nothing changes.
func (p *Proxy) SetUpstreams(list []Upstream) error {
	next := make(map[string]*upstream, len(list))
	for _, u := range list {
		if err := u.validate(); err != nil {
			return fmt.Errorf("server %q: %w", u.Name, err)
		}
		if next[u.Name] != nil {
			return fmt.Errorf("server %q: two servers of this name", u.Name)
		}
		next[u.Name] = &upstream{Upstream: u, proxy: p, cookies: newCookieNamespace(&u)}
	}
	for name, up := range next {
		up.inheritState((*p.upstreams.Load())[name])
	}
	p.budget.setArchiveCount(len(next))
	old := *p.upstreams.Swap(&next)
	for name, u := range old {
		replacement := next[name]
		if replacement == nil || replacement.Transport != u.Transport {
			closeIdleConns(u.Transport)
		}
		if replacement == nil {
			p.cfg.Metrics.deleteServer(name)
		}
	}
	return nil
}

// inheritState takes over what is known of a server: of one that has moved, only what it did
// to transfers.
func (u *upstream) inheritState(previous *upstream) {
	if previous != nil {
		u.failures, u.replay = previous.failures, previous.replay
		if *previous.URL == *u.URL {
			u.health, u.quirks = previous.health, previous.quirks
			return
		}
	} else {
		u.failures, u.replay = new(failureLog), &replayAccount{budget: u.proxy.budget}
	}
	u.health, u.quirks = new(archiveHealth), newUpstreamQuirks(u.proxy.cfg.Log)
}

func (u *Upstream) validate() error {
	switch {
	case u.Name == "":
		return errors.New("name is missing")
	case u.URL == nil || u.URL.Host == "" || (u.URL.Scheme != "http" && u.URL.Scheme != "https"):
		return fmt.Errorf("url %w; expected http or https and a host", errBadURL)
	case u.URL.User != nil || u.URL.RawQuery != "" || u.URL.Fragment != "":
		return fmt.Errorf("url %w; user, query and fragment are not allowed", errBadURL)
	case u.Source == nil || u.Transport == nil:
		return errors.New("source or transport is missing")
	}
	return nil
}

func closeIdleConns(rt http.RoundTripper) {
	if c, ok := rt.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// Close cancels every request under way, waits for them no longer than ctx
// allows, and closes idle connections. Later requests are answered with 503.
func (p *Proxy) Close(ctx context.Context) error {
	err := p.requests.Close(ctx)
	for _, u := range *p.upstreams.Load() {
		closeIdleConns(u.Transport)
	}
	if err != nil {
		return fmt.Errorf("close proxy: %w", err)
	}
	return nil
}
