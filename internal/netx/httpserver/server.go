package httpserver

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"orthanc-oauth/internal/util/taskgroup"
)

// Config says what a Server serves, and to how many. Handler and Log are
// required. Handler calls Trust for requests with right credentials.
type Config struct {
	Handler http.Handler
	Limits  Limits
	TLS     *tls.Config // nil: plain HTTP
	// Small says that requests and answers are small: a whole request gets 10 s,
	// and its answer a minute. A data path has no such limits: a study may take
	// its hour, and the proxy watches for transfers that stand still.
	Small bool
	// Context is the parent of every request's; nil: none.
	Context context.Context //nolint:containedctx // http.Server.BaseContext wants one
	Log     *slog.Logger
}

// Server serves one listener.
type Server struct {
	cfg            Config
	http           *http.Server
	tracker        *connTracker
	logThrottle    rate.Sometimes
	unloggedLimits atomic.Int64 // limits reached since a line said so
}

// New returns a Server; nothing is served before Serve.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, logThrottle: rate.Sometimes{Interval: limitLogInterval}}
	s.tracker = newConnTracker(cfg.Limits, s.onLimitReached)
	s.http = &http.Server{
		Handler:           s,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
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

// Drain waits until no request is under way, and reports false where ctx ends before. Its
// caller has closed the listener. What still comes on kept connections is answered, and
// ends them; those that bring nothing keep nobody waiting.
func (s *Server) Drain(ctx context.Context) bool {
	s.tracker.startDraining()
	for s.tracker.hasPendingRequests() {
		if !taskgroup.Sleep(ctx, evictionGrace) {
			return false
		}
	}
	return true
}

// Close cuts all connections, whatever state they are in.
func (s *Server) Close() {
	s.http.Close()
}

// onConnState follows a connection from request to request.
func (s *Server) onConnState(nc net.Conn, state http.ConnState) {
	c, ok := nc.(*trackedConn)
	switch {
	case !ok:
	case state == http.StateActive:
		c.readingHeader.Store(false)
		c.evictableSince.Store(s.tracker.elapsedNanos()) // until ServeHTTP, where net/http refuses the request itself for good
		s.tracker.markBusy(c)
	case state == http.StateIdle && c.isAbortScheduled():
		c.abort()
	case state == http.StateIdle:
		c.expectHeader()
		s.tracker.markIdle(c)
	}
}

// limitLogInterval is how often a limit is logged at most: what strangers do must not fill
// the log.
const limitLogInterval = time.Minute

// onLimitReached closes the victim of a limit, if there is one, and says so.
func (s *Server) onLimitReached(victim *trackedConn, reason string) {
	if victim != nil {
		victim.abort()
	}
	if reason == reasonIdle {
		return // costs a caller a connection, and nothing else
	}
	s.unloggedLimits.Add(1)
	s.logThrottle.Do(func() {
		s.cfg.Log.Warn("connection limit reached", "reason", reason, "times", s.unloggedLimits.Swap(0))
	})
}

// ServeHTTP implements http.Handler: it lets the handler answer and sees to the
// connection afterwards.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rw := &responseWriter{ResponseWriter: w, conn: connOf(r.Context())}
	if r.ContentLength != 0 {
		// A copy: net/http looks at its own request's body to see how much is left.
		rw.body = &trackedBody{ReadCloser: r.Body}
		r = r.WithContext(r.Context())
		r.Body = rw.body
	}
	if rw.conn != nil {
		rw.conn.evictableSince.Store(0)
	}
	defer rw.finish()
	s.cfg.Handler.ServeHTTP(rw, r)
}
