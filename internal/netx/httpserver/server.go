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
	cfg    Config
	http   *http.Server
	book   *book
	said   rate.Sometimes
	unsaid atomic.Int64 // limits reached since a line said so
}

// New returns a Server; nothing is served before Serve.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, said: rate.Sometimes{Interval: quiet}}
	s.book = newBook(cfg.Limits, s.limited)
	s.http = &http.Server{
		Handler:           s,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
		ConnState: s.track,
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
	return s.http.Serve(&listener{Listener: ln, tls: s.cfg.TLS, book: s.book, done: make(chan struct{})})
}

// Drain waits until no request is under way, and reports false where ctx ends before. Its
// caller has closed the listener. What still comes on kept connections is answered, and
// ends them; those that bring nothing keep nobody waiting.
func (s *Server) Drain(ctx context.Context) bool {
	s.book.drain()
	for s.book.unfinished() {
		if !taskgroup.Sleep(ctx, grace) {
			return false
		}
	}
	return true
}

// Close cuts all connections, whatever state they are in.
func (s *Server) Close() {
	s.http.Close()
}

// track follows a connection from request to request.
func (s *Server) track(nc net.Conn, state http.ConnState) {
	c, ok := nc.(*conn)
	switch {
	case !ok:
	case state == http.StateActive:
		c.header.Store(false)
		c.spare.Store(s.book.now()) // until ServeHTTP, where net/http refuses the request itself for good
		s.book.wake(c)
	case state == http.StateIdle && c.ends():
		c.cut()
	case state == http.StateIdle:
		c.expectHeader()
		s.book.rest(c)
	}
}

// quiet is how often a limit is logged at most: what strangers do must not fill
// the log.
const quiet = time.Minute

// limited closes the victim of a limit, if there is one, and says so.
func (s *Server) limited(victim *conn, why string) {
	if victim != nil {
		victim.cut()
	}
	if why == whyIdle {
		return // costs a caller a connection, and nothing else
	}
	s.unsaid.Add(1)
	s.said.Do(func() { s.cfg.Log.Warn("connection limit reached", "reason", why, "times", s.unsaid.Swap(0)) })
}

// ServeHTTP implements http.Handler: it lets the handler answer and sees to the
// connection afterwards.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a := &answer{ResponseWriter: w, conn: connOf(r.Context())}
	if r.ContentLength != 0 {
		// A copy: net/http looks at its own request's body to see how much is left.
		a.body = &upload{ReadCloser: r.Body}
		r = r.WithContext(r.Context())
		r.Body = a.body
	}
	if a.conn != nil {
		a.conn.spare.Store(0)
	}
	defer a.finish()
	s.cfg.Handler.ServeHTTP(a, r)
}
