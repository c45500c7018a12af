package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
)

// Config configures a Proxy. Zero values mean the defaults; only Authorize is
// required.
type Config struct {
	// Authorize checks a caller's credentials. It returns nil if they are valid, httpauth.ErrBusy
	// if they cannot be checked now, and any other error if they are wrong.
	Authorize func(*http.Request) error
	// Realm, if not empty, makes the proxy respond to missing or wrong credentials with 401 and a
	// Basic challenge, which the HTTP clients of a sidecar's users expect. It must be empty in the
	// plugin, because Orthanc must never see such a challenge.
	Realm string
	// TokenNames lists additional headers and query parameters that carry a user's token for the
	// host of this process. They are stripped like the well-known identity headers.
	TokenNames []string

	// Private says that only people who may see patient data can read the failure log. Failures
	// then include the archive's own error text.
	Private bool

	ReplayBytes      int64         // how much of one upload is buffered for a retry
	ReplayTotalBytes int64         // the limit for all replay buffers together; see replayBudget
	IdleTimeout      time.Duration // how long a transfer may stall, unless Upstream.IdleTimeout is set; default 5 min

	WaitLimits WaitLimits
	Uploads    UploadObserver // may be nil

	Version string // shown in the envelope of error responses
	Metrics *Metrics
	Log     *slog.Logger

	extendedTokenNames *atomic.Pointer[[]string] // see AddTokenNames
}

// Upstream is the configuration of one archive, that is, of one DICOMweb server.
type Upstream struct {
	Name      string
	URL       *url.URL // the base URL; callers can reach only paths below it
	Source    *tokens.Source
	Transport http.RoundTripper // see NewTransport
	Headers   map[string]string // added to every request; the values may be secret
	ProxyUser *url.Userinfo     // the credentials that Transport sends to an HTTP proxy, or nil

	Timeout       time.Duration // the time after which callers give up; 0 if unknown
	IdleTimeout   time.Duration // how long a transfer may stall; 0 means Config.IdleTimeout
	SendRequestID bool          // whether to send X-Request-Id to the archive

	// ExplainLimit, if not nil, describes a known limit of the archive that a request exceeds, or
	// returns empty texts. It is used only to explain error responses.
	ExplainLimit func(method string, target *url.URL, length int64) (cause, fix string)
}

// Proxy is the data path. It is an http.Handler for /{server}/rest.
type Proxy struct {
	cfg       Config
	upstreams atomic.Pointer[map[string]*upstream]
	pool      *bufferPool
	budget    *replayBudget
	waits     *waitLimiter
	denials   httpauth.DenialLog
	queryLog  *queryLogLimiter

	requests *taskgroup.Group // tracks running requests, so that Close can cancel them
}

// upstream is an Upstream together with its runtime state.
type upstream struct {
	Upstream
	proxy   *Proxy
	cookies cookieNamespace
	tracker *transfers.Tracker
	quirks  *upstreamQuirks
	series  frequentSeries

	replay          *replayAccount
	connsRecycledAt atomic.Int64 // Unix time in ns; see recycleConnections

	slowTokenUntil atomic.Int64 // Unix time in ns; see slowTokenMemory
}

var errBadURL = errors.New("is not a valid URL")

// New returns a Proxy without upstreams.
func New(cfg Config) (*Proxy, error) {
	if cfg.Authorize == nil {
		return nil, errors.New("internal error: the proxy's Authorize function is missing; please report this bug")
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Metrics == nil {
		cfg.Metrics, _ = NewMetrics(nil)
	}
	cfg.extendedTokenNames = new(atomic.Pointer[[]string])
	cfg.IdleTimeout = orDefault(cfg.IdleTimeout, 5*time.Minute)
	p := &Proxy{cfg: cfg, pool: newBufferPool(), budget: newReplayBudget(cfg.ReplayTotalBytes), requests: taskgroup.New(cfg.Log)}
	p.waits = &waitLimiter{WaitLimits: cfg.WaitLimits, log: cfg.Log}
	p.queryLog = newQueryLogLimiter(cfg.Log, p.requests)
	p.upstreams.Store(&map[string]*upstream{})
	return p, nil
}

// SetUpstreams replaces the servers. Running requests continue with their old settings. If it
// returns an error, nothing has changed.
func (p *Proxy) SetUpstreams(list []Upstream) error {
	next := make(map[string]*upstream, len(list))
	for _, u := range list {
		if err := u.validate(); err != nil {
			return fmt.Errorf("server %q: %w", u.Name, err)
		}
		if next[u.Name] != nil {
			return fmt.Errorf("server %q: two servers have this name", u.Name)
		}
		next[u.Name] = &upstream{Upstream: u, proxy: p, cookies: newCookieNamespace(&u), series: p.cfg.Metrics.frequentSeriesOf(u.Name)}
	}
	for name, up := range next {
		up.inheritState((*p.upstreams.Load())[name])
	}
	p.budget.setArchiveCount(len(next))
	old := *p.upstreams.Swap(&next)
	isRemoved := make(map[string]bool)
	for name, u := range old {
		replacement := next[name]
		if replacement == nil || replacement.Transport != u.Transport {
			closeIdleConns(u.Transport)
		}
		if replacement == nil {
			isRemoved[name] = true
		}
	}
	if len(isRemoved) > 0 {
		p.cfg.Metrics.deleteServers(isRemoved)
	}
	return nil
}

// inheritState takes over the state of the previous configuration of the same server, which may be
// nil. If the URL has changed, the health and the quirks are reset, because they describe the old
// address.
func (u *upstream) inheritState(previous *upstream) {
	switch {
	case previous == nil:
		u.tracker, u.quirks = transfers.NewTracker(), newUpstreamQuirks(u.proxy.cfg.Log)
		u.replay = &replayAccount{budget: u.proxy.budget}
	case *previous.URL == *u.URL:
		u.tracker, u.quirks, u.replay = previous.tracker, previous.quirks, previous.replay
	default:
		u.tracker, u.quirks, u.replay = previous.tracker.ForNewURL(), newUpstreamQuirks(u.proxy.cfg.Log), previous.replay
	}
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
		return errors.New("internal error: the token source or transport is missing; please report this bug")
	}
	return nil
}

func closeIdleConns(rt http.RoundTripper) {
	if c, ok := rt.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// Close cancels all running requests, waits for them until ctx ends, and closes idle connections.
// Later requests get a 503.
func (p *Proxy) Close(ctx context.Context) error {
	err := p.requests.Close(ctx)
	for _, u := range *p.upstreams.Load() {
		closeIdleConns(u.Transport)
	}
	if err != nil {
		return fmt.Errorf("some transfers were still running at shutdown: %w", err)
	}
	return nil
}
