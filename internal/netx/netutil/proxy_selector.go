package netutil

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"
)

// These constants bound how long a probe waits for the first hop of a route. A bound is needed
// because firewalls often drop packets silently, and time must remain for trying the other route.
const (
	// maxProbeTime allows for one DNS server that is down, which costs 5 s. A request waits 10 s
	// for a token, so 4 s remain for the identity provider.
	maxProbeTime = 6 * time.Second
	// minProbeTime applies to requests with a near deadline. With less time, a working proxy could
	// seem to be down and be bypassed.
	minProbeTime = 2 * time.Second
)

// ProxyHistory remembers which routes have worked. All selectors of a process share one history, so
// that it outlives reloads and resets. Its size is bounded by the number of hosts that were ever
// configured. The zero value is ready for use.
type ProxyHistory struct {
	connected sync.Map // The addresses, of hosts and proxies, that have accepted a connection.
	warned    sync.Map // The origins for which the older route has been tried.
	fallbacks sync.Map // The origins for which the older route has worked.
	searches  sync.Map // The *routeSearch of each origin, until a request has taken its result.
}

// routeSearch probes both routes to one origin, for all requests that wait for it.
type routeSearch struct {
	done     chan struct{}
	useOlder bool // It is valid after done is closed.
}

func (h *ProxyHistory) hasConnected(r proxyRoute, target *url.URL) bool {
	_, connected := h.connected.Load(r.firstHop(target))
	return connected && r.err == nil
}

// ProxySelector chooses the proxy for the requests of an http.Transport. The transport must use
// both its Proxy and its DialContext method.
//
// The selector normally follows ProxyFor. It falls back to the route of the first release only if
// the proxy variables are ambiguous and the route of ProxyFor has never accepted a connection. A
// proxy that refuses a request is therefore never bypassed, because it has accepted the connection.
// Routes are probed with empty connections before the request starts, so no body has to be sent
// twice. The older route is remembered only after it has reached the host. Otherwise a short outage
// of an archive could tie it to a proxy that cannot reach it.
type ProxySelector struct {
	Configured string // Orthanc's HttpProxy.
	History    *ProxyHistory
	Dial       func(ctx context.Context, network, addr string) (net.Conn, error)
	Log        *slog.Logger
	// Go runs a task in the background. It has the signature of taskgroup.Group.Go.
	Go func(task string, run func(context.Context)) bool
}

// DialContext connects, and records that the address has accepted a connection.
func (s *ProxySelector) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := s.Dial(ctx, network, addr)
	if err == nil {
		s.History.connected.LoadOrStore(strings.ToLower(addr), true)
	}
	return conn, err
}

// Proxy returns the proxy for a request, or nil. If the request's context has a ProxyAttempt, Proxy
// may probe the routes, and it returns the same result on every call for that attempt. Otherwise it
// relies on the history.
func (s *ProxySelector) Proxy(req *http.Request) (*url.URL, error) {
	attempt, tracked := req.Context().Value(attemptKey{}).(*ProxyAttempt)
	if !tracked {
		chosen := currentRoute(req.URL, s.Configured, os.Getenv)
		if a := FindProxyAmbiguity(req.URL, s.Configured, os.Getenv); a != nil && s.remembersFallback(a) {
			chosen = a.older
		}
		return chosen.proxy, chosen.err
	}
	attempt.once.Do(func() {
		attempt.history = s.History
		attempt.route = currentRoute(req.URL, s.Configured, os.Getenv)
		attempt.ambiguity = FindProxyAmbiguity(req.URL, s.Configured, os.Getenv)
		if a := attempt.ambiguity; a != nil && s.shouldUseOlderRoute(req.Context(), a) {
			attempt.route, attempt.fellBack = a.older, true
		}
	})
	return attempt.route.proxy, attempt.route.err
}

// shouldUseOlderRoute decides whether a request takes the older route. If neither route connects, the
// request takes the current one and fails with that route's error.
func (s *ProxySelector) shouldUseOlderRoute(ctx context.Context, a *ProxyAmbiguity) bool {
	switch {
	case s.remembersFallback(a):
		return true
	case s.currentHasConnected(a), !s.onlyOlderConnects(ctx, a):
		return false
	case s.currentHasConnected(a): // Another request has connected during the probes.
		return false
	}
	if _, repeated := s.History.warned.LoadOrStore(Origin(a.target), true); !repeated {
		s.Log.Warn("the proxy environment variables can be read in two ways, and the first does not connect; trying the second", "host", a.target.Host, "hint", a.String())
	}
	return true
}

// onlyOlderConnects reports whether the current route does not connect and the older one does.
// The probes continue if the request gives up, and the next request gets their result. Otherwise
// callers with a short timeout would never find the route that works.
func (s *ProxySelector) onlyOlderConnects(ctx context.Context, a *ProxyAmbiguity) bool {
	origin, limit := Origin(a.target), probeTimeout(ctx)
	entry, running := s.History.searches.LoadOrStore(origin, &routeSearch{done: make(chan struct{})})
	search := entry.(*routeSearch)
	if !running {
		finish := func() {
			if !search.useOlder {
				s.History.searches.CompareAndDelete(origin, search)
			}
			close(search.done)
		}
		started := s.Go("probe proxy routes", func(ctx context.Context) {
			defer finish()
			search.useOlder = !s.probeRoute(ctx, limit, a.current, a.target) && s.probeRoute(ctx, limit, a.older, a.target)
		})
		if !started {
			finish()
		}
	}
	select {
	case <-search.done:
		s.History.searches.CompareAndDelete(origin, search)
		return search.useOlder
	case <-ctx.Done():
		return false
	}
}

// probeTimeout leaves half of a request's remaining time to the request itself.
func probeTimeout(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(maxProbeTime, max(minProbeTime, time.Until(deadline)/2))
	}
	return maxProbeTime
}

// remembersFallback reports whether the older route has worked for this origin and may be used
// again. It may not once the current route's proxy has accepted a connection, even for another
// host. That proxy works, and might be meant to refuse this host, so it must not be bypassed.
func (s *ProxySelector) remembersFallback(a *ProxyAmbiguity) bool {
	_, worked := s.History.fallbacks.Load(Origin(a.target))
	return worked && !s.currentHasConnected(a)
}

func (s *ProxySelector) currentHasConnected(a *ProxyAmbiguity) bool {
	return s.History.hasConnected(a.current, a.target)
}

// probeRoute reports whether the first hop of a route accepts a connection. It sends nothing.
func (s *ProxySelector) probeRoute(ctx context.Context, limit time.Duration, r proxyRoute, target *url.URL) bool {
	if r.err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := s.DialContext(ctx, "tcp", r.firstHop(target))
	if err != nil {
		return false
	}
	conn.Close() //nolint:errcheck // Nothing was written.
	return true
}

type attemptKey struct{}

// ProxyAttempt is the route of one request. A ProxySelector fills it in on the request's goroutine,
// and the code that sends the request reports the outcome. If the transport does not use a
// ProxySelector, the attempt stays empty and its methods have no effect.
type ProxyAttempt struct {
	once      sync.Once
	history   *ProxyHistory
	route     proxyRoute
	ambiguity *ProxyAmbiguity
	fellBack  bool
}

// WithProxyAttempt returns the context for one request.
func WithProxyAttempt(ctx context.Context) (context.Context, *ProxyAttempt) {
	attempt := new(ProxyAttempt)
	return context.WithValue(ctx, attemptKey{}, attempt), attempt
}

// Reached records that the route has led to the host. A fallback is remembered only at this point.
// Otherwise a short outage of the host could switch it permanently to a proxy that accepts
// connections but cannot reach the host.
func (a *ProxyAttempt) Reached() {
	if a.fellBack {
		a.history.fallbacks.LoadOrStore(Origin(a.ambiguity.target), true)
	}
}

// Answered calls Reached if the response must have come from the host. With plain HTTP through a
// proxy, the proxy may have written the response itself. In that case only a 2xx response counts,
// and only if it is not HTML, as a proxy's block page would be.
func (a *ProxyAttempt) Answered(resp *http.Response) {
	if !a.fellBack {
		return
	}
	isPage := strings.Contains(strings.ToLower(resp.Header.Get("Content-Type")), "html")
	if a.route.proxy == nil || a.ambiguity.target.Scheme == "https" || resp.StatusCode/100 == 2 && !isPage {
		a.Reached()
	}
}

// Explain returns the request's error, wrapped in an *AmbiguousProxyError if the proxy variables
// are ambiguous. It does not wrap the error of a direct request to a host that has accepted
// connections before, because the variables cannot be the cause.
//
// If the older route no longer connects, Explain forgets the fallback, so that the next request
// tries the current route first again.
func (a *ProxyAttempt) Explain(err error) error {
	if a.fellBack && isDialError(err) {
		a.history.fallbacks.Delete(Origin(a.ambiguity.target))
	}
	if a.ambiguity == nil || a.route.proxy == nil && a.history.hasConnected(a.route, a.ambiguity.target) {
		return err
	}
	return &AmbiguousProxyError{Hint: a.ambiguity.String(), Err: err}
}

// isDialError reports whether a connection could not be opened, to a host or to its proxy.
func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && (op.Op == "dial" || isDialError(op.Err))
}

// AmbiguousProxyError is the error of a request for whose host the proxy variables are ambiguous.
type AmbiguousProxyError struct {
	Hint string // It names the variable and the setting that ends the ambiguity.
	Err  error
}

// Error implements error.
func (e *AmbiguousProxyError) Error() string { return e.Err.Error() }

// Unwrap returns the request's own error.
func (e *AmbiguousProxyError) Unwrap() error { return e.Err }

// FallbackTransport sends each request with a ProxyAttempt, so that the ProxySelector of the
// transport can fall back.
type FallbackTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t FallbackTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, attempt := WithProxyAttempt(req.Context())
	resp, err := t.Transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return nil, attempt.Explain(err)
	}
	attempt.Answered(resp)
	return resp, nil
}
