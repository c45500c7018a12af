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

// conn is a connection in a book, TLS included. Its Close takes it out.
type conn struct {
	net.Conn          // plain, or TLS on top of raw
	raw      net.Conn // what is cut
	book     *book
	from     netip.Addr

	// Guarded by the book's lock.
	since    time.Time // accepted, or idle since
	standing standing
	place    *list.Element // in the list of its standing

	header atomic.Bool  // a request's header is due, not a body
	lines  lineCounter  // of that header; belongs to whoever reads
	spare  atomic.Int64 // the book's time since which we wait for it, or have answered; 0: it waits for us

	leave sync.Once
	mu    sync.Mutex
	end   *time.Timer // cuts it; set once a body has been left unread
}

func newConn(raw net.Conn, secure *tls.Config, b *book) *conn {
	c := &conn{Conn: raw, raw: raw, book: b, from: addressOf(raw), standing: gone}
	if secure != nil {
		c.Conn = tls.Server(raw, secure) // shakes hands at the first read
	}
	c.header.Store(true)
	return c
}

// errTooManyLines ends a header of more lines than any client sends.
var errTooManyLines = errors.New("too many lines in a request's header")

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if !c.header.Load() {
		return c.Conn.Read(p)
	}
	c.spare.Store(c.book.now())
	n, err := c.Conn.Read(p)
	c.spare.Store(0)
	if !c.lines.within(p[:n]) {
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
func (c *conn) expectHeader() {
	c.lines = lineCounter{}
	c.header.Store(true)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.forget()
	return c.Conn.Close()
}

// cut closes the connection without a word: one under TLS would take its time.
func (c *conn) cut() {
	c.forget()
	c.raw.Close() //nolint:errcheck // nobody could do more
}

func (c *conn) forget() {
	c.leave.Do(func() { c.book.leave(c) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.end != nil {
		c.end.Stop()
	}
}

// CloseWrite lets net/http end an answer before it closes the connection, so
// that the caller reads it.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// cutWithin cuts the connection after d, or when net/http would keep it.
//
// A read deadline would not do: net/http takes it away when it ends a read that
// is under way, and then reads on. And where a handler has answered while it read
// the body, net/http keeps a connection whose body broke off, and would take the
// rest of it for the next request.
func (c *conn) cutWithin(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.end == nil {
		c.end = time.AfterFunc(d, c.cut)
	}
}

// ends reports whether cutWithin has been called.
func (c *conn) ends() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.end != nil
}

// lineCounter counts the lines of a header as it is read. net/http bounds its
// bytes only, and keeps ten times as many of a header that is all short lines.
type lineCounter struct {
	lines int
	blank bool // nothing has come since the last line end
	done  bool // the header is over; what follows is a body
}

// within reports whether there are no more than maxLines so far.
func (l *lineCounter) within(p []byte) bool {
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
	return l.lines <= maxLines
}

type connKey struct{}

func connOf(ctx context.Context) *conn {
	c, _ := ctx.Value(connKey{}).(*conn)
	return c
}

// Trust says that a request has carried right credentials: its connection leaves
// the strangers' places. It does nothing for a request that no Server serves.
func Trust(r *http.Request) {
	if c := connOf(r.Context()); c != nil {
		c.book.trust(c)
	}
}

// addressOf returns what strangers are counted by: an IPv4 address, or the
// network of an IPv6 one, of which a caller has as many addresses as it likes.
func addressOf(c interface{ RemoteAddr() net.Addr }) netip.Addr {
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
