package httpserver

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// trackedConn is a connection in a book, TLS included. Its Close takes it out.
type trackedConn struct {
	net.Conn            // plain, or TLS on top of raw
	raw        net.Conn // what is cut
	tracker    *connTracker
	remoteAddr netip.Addr

	// Guarded by the book's lock.
	since       time.Time // accepted, or idle since
	state       connState
	listElement *list.Element // in the list of its standing

	readingHeader  atomic.Bool  // a request's header is due, not a body
	lines          lineCounter  // of that header; belongs to whoever reads
	evictableSince atomic.Int64 // the book's time since which we wait for it, or have answered; 0: it waits for us

	untrackOnce sync.Once
	mu          sync.Mutex
	abortTimer  *time.Timer // cuts it; set once a body has been left unread
}

func newConn(raw net.Conn, tlsConfig *tls.Config, tracker *connTracker) *trackedConn {
	c := &trackedConn{Conn: raw, raw: raw, tracker: tracker, remoteAddr: rateLimitAddr(raw), state: stateUntracked}
	if tlsConfig != nil {
		c.Conn = tls.Server(raw, tlsConfig) // shakes hands at the first read
	}
	c.readingHeader.Store(true)
	return c
}

// errTooManyLines ends a header of more lines than any client sends.
var errTooManyLines = errors.New("too many lines in a request's header")

// Read implements net.Conn.
func (c *trackedConn) Read(p []byte) (int, error) {
	if !c.readingHeader.Load() {
		return c.Conn.Read(p)
	}
	c.evictableSince.Store(c.tracker.elapsedNanos())
	n, err := c.Conn.Read(p)
	c.evictableSince.Store(0)
	if !c.lines.countWithinLimit(p[:n]) {
		return 0, errTooManyLines
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil && looksLikeHTTP(plain.RecordHeader) {
		// As net/http does: to whoever wrote http for https.
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
	}
	return n, err
}

func looksLikeHTTP(header [5]byte) bool {
	switch string(header[:]) {
	case "GET /", "HEAD ", "POST ", "PUT /", "OPTIO":
		return true
	}
	return false
}

// expectHeader says that the next request is due.
func (c *trackedConn) expectHeader() {
	c.lines = lineCounter{}
	c.readingHeader.Store(true)
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	c.untrack()
	return c.Conn.Close()
}

// abort closes the connection without a word: one under TLS would take its time.
func (c *trackedConn) abort() {
	c.untrack()
	c.raw.Close() //nolint:errcheck // nobody could do more
}

func (c *trackedConn) untrack() {
	c.untrackOnce.Do(func() { c.tracker.markClosed(c) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abortTimer != nil {
		c.abortTimer.Stop()
	}
}

// CloseWrite lets net/http end an answer before it closes the connection, so
// that the caller reads it.
func (c *trackedConn) CloseWrite() error {
	if closer, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return closer.CloseWrite()
	}
	return nil
}

// abortAfter cuts the connection after d, or when net/http would keep it.
//
// A read deadline would not do: net/http takes it away when it ends a read that
// is under way, and then reads on. And where a handler has answered while it read
// the body, net/http keeps a connection whose body broke off, and would take the
// rest of it for the next request.
func (c *trackedConn) abortAfter(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abortTimer == nil {
		c.abortTimer = time.AfterFunc(d, c.abort)
	}
}

// isAbortScheduled reports whether abortAfter has been called.
func (c *trackedConn) isAbortScheduled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.abortTimer != nil
}

// lineCounter counts the lines of a header as it is read. net/http bounds its
// bytes only, and keeps ten times as many of a header that is all short lines.
type lineCounter struct {
	lines int
	blank bool // nothing has come since the last line end
	done  bool // the header is over; what follows is a body
}

// countWithinLimit reports whether there are no more than maxHeaderLines so far.
func (l *lineCounter) countWithinLimit(p []byte) bool {
	for _, b := range p {
		switch {
		case l.done:
			return true
		case b == '\n' && l.blank:
			l.done = true
		case b == '\n':
			l.lines++
			l.blank = true
		case b != '\r':
			l.blank = false
		}
	}
	return l.lines <= maxHeaderLines
}

type connKey struct{}

func connOf(ctx context.Context) *trackedConn {
	c, _ := ctx.Value(connKey{}).(*trackedConn)
	return c
}

// Trust says that a request has carried right credentials: its connection leaves
// the strangers' places. It does nothing for a request that no Server serves.
func Trust(r *http.Request) {
	if c := connOf(r.Context()); c != nil {
		c.tracker.markAuthenticated(c)
	}
}

// rateLimitAddr returns what strangers are counted by: an IPv4 address, or the
// network of an IPv6 one, of which a caller has as many addresses as it likes.
func rateLimitAddr(c interface{ RemoteAddr() net.Addr }) netip.Addr {
	tcp, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	addr := tcp.AddrPort().Addr().Unmap().WithZone("")
	if addr.Is6() {
		if network, err := addr.Prefix(64); err == nil {
			return network.Addr()
		}
	}
	return addr
}
