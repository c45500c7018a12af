package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"orthanc-oauth/internal/util/taskgroup"
)

// Config configures a Server. Handler and Log are required. Handler must call Trust for requests
// with valid credentials.
type Config struct {
	Handler http.Handler
	Limits  Limits
	TLS     *tls.Config // nil for plain HTTP
	// Small means that requests and responses are small, so that a whole request is limited to 10 s
	// and its response to a minute. A data path has no such limits: a study may take an hour, and
	// the proxy detects stalled transfers itself.
	Small bool
	// Context, if not nil, is the parent of every request's context.
	Context context.Context //nolint:containedctx // http.Server.BaseContext wants one
	Log     *slog.Logger
	// OnOversized, if not nil, is called when a request with credentials is refused because its
	// header is too large. limit describes the limit that was exceeded. The request has only its
	// method, its path and its Authorization header, which has not been verified. Handler never
	// sees such a request.
	OnOversized func(r *http.Request, limit string)
}

// Server serves one listener.
type Server struct {
	cfg            Config
	http           *http.Server
	tracker        *connTracker
	logThrottle    rate.Sometimes
	unloggedLimits atomic.Int64 // how often a limit was reached since the last log line
}

// New returns a Server. It accepts no connections until Serve is called.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, logThrottle: rate.Sometimes{Interval: limitLogInterval}}
	s.tracker = newConnTracker(cfg.Limits, s.onLimitReached)
	s.http = &http.Server{
		Handler:           s,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes - headerSlop,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if tracked, ok := c.(*trackedConn); ok {
				tracked.onOversized = cfg.OnOversized
				tracked.mayStartLate = !cfg.Small
			}
			return context.WithValue(ctx, connKey{}, c)
		},
		ConnState: s.onConnState,
	}
	if cfg.Small {
		s.http.ReadTimeout, s.http.WriteTimeout = requestTimeout, replyTimeout
	}
	if cfg.Context != nil {
		s.http.BaseContext = func(net.Listener) context.Context { return cfg.Context }
	}
	return s
}

// Serve accepts connections until the listener or the server is closed. It never
// returns nil.
func (s *Server) Serve(ln net.Listener) error {
	return s.http.Serve(&limitListener{Listener: ln, tls: s.cfg.TLS, tracker: s.tracker, done: make(chan struct{})})
}

// Drain waits until no request is in progress, and returns false if ctx ends first. The caller must
// have closed the listener. Requests that still arrive on keep-alive connections are served, and
// their connections are then closed. Idle connections do not delay Drain.
func (s *Server) Drain(ctx context.Context) bool {
	s.tracker.startDraining()
	for s.tracker.hasPendingRequests() {
		if !taskgroup.Sleep(ctx, evictionGrace) {
			return false
		}
	}
	return true
}

// Close closes all connections immediately, whatever their state.
func (s *Server) Close() {
	s.http.Close()
}

// onConnState is the http.Server.ConnState hook. It updates the tracker as a connection moves from
// one request to the next.
func (s *Server) onConnState(nc net.Conn, state http.ConnState) {
	c, ok := nc.(*trackedConn)
	switch {
	case !ok:
	case state == http.StateActive:
		c.readingHeader.Store(false)
		c.evictableSince.Store(s.tracker.elapsedNanos()) // ServeHTTP resets this; it stays set if net/http itself refuses the request
		s.tracker.markBusy(c, stateIdle)
	case state == http.StateIdle && c.isAbortScheduled():
		c.abort()
	case state == http.StateIdle:
		c.expectHeader()
		s.tracker.markIdle(c)
	}
}

// limitLogInterval is the minimum time between log lines about limits, so that unauthenticated
// clients cannot fill the log.
const limitLogInterval = time.Minute

// The advice that is logged when a limit is reached.
const (
	hintBusy            = "running requests continue, and this client waits; if this repeats, send fewer requests at a time to this address, or run orthanc-oauth doctor to see why requests are slow"
	hintUnauthenticated = "requests with valid credentials continue; if this repeats, check the program at the client's address, which opens connections without logging in"
)

// onLimitReached is the tracker's limitHandler. It aborts an evicted connection and logs the reason.
func (s *Server) onLimitReached(c *trackedConn, reason string, limit int) {
	hint := hintBusy
	if reason != reasonBusy {
		hint = hintUnauthenticated
		c.abort()
	}
	if reason == reasonIdle {
		return // not worth logging: the client only has to reconnect
	}
	s.unloggedLimits.Add(1)
	s.logThrottle.Do(func() {
		s.cfg.Log.Warn("connection limit reached on an HTTP port of this instance", "address", fmt.Sprint(c.raw.LocalAddr()), "client", fmt.Sprint(c.raw.RemoteAddr()),
			"reason", reason, "limit", limit, "times", s.unloggedLimits.Swap(0), "hint", hint)
	})
}

// ServeHTTP implements http.Handler. It calls the configured handler, and then decides whether the
// connection is kept alive.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rw := &responseWriter{ResponseWriter: w, conn: connOf(r.Context())}
	if r.ContentLength != 0 {
		// Wrap the body in a copy of the request, because net/http inspects the original body to
		// see how much is left.
		rw.body = &trackedBody{ReadCloser: r.Body}
		r = r.WithContext(r.Context())
		r.Body = rw.body
	}
	if rw.conn != nil {
		rw.conn.evictableSince.Store(0)
	}
	defer s.reportPanic()
	defer rw.finish()
	s.cfg.Handler.ServeHTTP(rw, r)
}

// reportPanic logs a handler's panic and aborts the response. Left to net/http, the panic would appear
// only at debug level, and with its value, which may contain a secret.
func (s *Server) reportPanic() {
	v := recover()
	if v == nil {
		return
	}
	if err, _ := v.(error); !errors.Is(err, http.ErrAbortHandler) {
		s.cfg.Log.Error("internal error during a transfer; please report this bug", "in", "server", "panic", taskgroup.DescribePanic(v), "stack", string(debug.Stack()))
	}
	panic(http.ErrAbortHandler)
}
