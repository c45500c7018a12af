package httpserver

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// trackedConn is a connection, including its TLS layer, that a connTracker tracks until it is
// closed.
type trackedConn struct {
	net.Conn            // raw itself, or TLS on top of raw
	raw        net.Conn // closed directly by abort
	tracker    *connTracker
	remoteAddr netip.Addr

	onOversized  func(r *http.Request, limit string) // Config.OnOversized
	mayStartLate bool                                // firstByteTimeout applies to the next read; used only by the reading goroutine

	// These fields are guarded by the tracker's lock.
	since       time.Time // when it was accepted or became idle
	state       connState
	listElement *list.Element // its element in the tracker's list for its state

	readingHeader  atomic.Bool   // the next bytes belong to a request header, not a body
	header         headerScanner // measures that header; used only by the reading goroutine
	evictableSince atomic.Int64  // the tracker's time at which the server began to wait for the client or finished its response; 0 while the server is working

	untrackOnce sync.Once
	mu          sync.Mutex
	abortTimer  *time.Timer // calls abort; set once a body has been left unread
}

func newConn(raw net.Conn, tlsConfig *tls.Config, tracker *connTracker) *trackedConn {
	c := &trackedConn{Conn: raw, raw: raw, tracker: tracker, remoteAddr: netutil.RateLimitAddr(fmt.Sprint(raw.RemoteAddr())), state: stateUntracked}
	if tlsConfig != nil {
		c.Conn = tls.Server(raw, tlsConfig) // the handshake happens on the first read
	}
	c.readingHeader.Store(true)
	return c
}

// Read implements net.Conn.
func (c *trackedConn) Read(p []byte) (int, error) {
	if !c.readingHeader.Load() {
		return c.Conn.Read(p)
	}
	c.evictableSince.Store(c.tracker.elapsedNanos())
	n, err := c.readHeaderBytes(p)
	c.evictableSince.Store(0)
	c.header.scan(p[:n])
	if limit := c.header.describeExceededLimit(); limit != "" {
		c.refuseHeader(limit, p)
		return 0, io.EOF
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil && looksLikeHTTP(plain.RecordHeader) {
		// Like net/http, tell a client that used http instead of https.
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
	}
	return n, err
}

// readHeaderBytes reads a part of a header. On a new connection to a data path, headerTimeout applies to the
// TLS handshake, and then again from the first byte of the request.
func (c *trackedConn) readHeaderBytes(p []byte) (int, error) {
	if !c.mayStartLate {
		return c.Conn.Read(p)
	}
	c.mayStartLate = false
	if secure, ok := c.Conn.(*tls.Conn); ok {
		if err := secure.HandshakeContext(context.Background()); err != nil {
			return 0, err
		}
	}
	// Setting a deadline fails only on a closed connection, which the reads report.
	_ = c.SetReadDeadline(time.Now().Add(firstByteTimeout))
	n, err := c.Conn.Read(p)
	if err == nil {
		_ = c.SetReadDeadline(time.Now().Add(headerTimeout))
	}
	return n, err
}

func looksLikeHTTP(header [5]byte) bool {
	return slices.Contains([]string{"GET /", "HEAD ", "POST ", "PUT /", "OPTIO"}, string(header[:]))
}

// expectHeader prepares the connection for the header of the next request.
func (c *trackedConn) expectHeader() {
	c.header.reset()
	c.readingHeader.Store(true)
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	c.untrack()
	return c.Conn.Close()
}

// abort closes the underlying connection at once. It skips the TLS close notification, which could
// block.
func (c *trackedConn) abort() {
	c.untrack()
	c.raw.Close() //nolint:errcheck // a failed close cannot be handled
}

func (c *trackedConn) untrack() {
	c.untrackOnce.Do(func() { c.tracker.markClosed(c) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abortTimer != nil {
		c.abortTimer.Stop()
	}
}

// CloseWrite lets net/http half-close the connection before it closes it, so that the client can
// still read the response.
func (c *trackedConn) CloseWrite() error {
	if closer, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return closer.CloseWrite()
	}
	return nil
}

// abortAfter aborts the connection after d. If net/http marks the connection as idle before that,
// onConnState aborts it at once.
//
// A read deadline would not be enough, for two reasons. First, net/http clears the deadline when it
// interrupts a pending read, and then continues to read. Second, if a handler responded while it
// was reading the body, net/http keeps the connection even if that body broke off. It would then
// parse the rest of the body as the next request.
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

type connKey struct{}

func connOf(ctx context.Context) *trackedConn {
	c, _ := ctx.Value(connKey{}).(*trackedConn)
	return c
}

// Trust records that a request has carried valid credentials, so that its connection no longer
// counts as unauthenticated. It does nothing for a request that did not arrive through a Server.
func Trust(r *http.Request) {
	if c := connOf(r.Context()); c != nil {
		c.tracker.markBusy(c, stateUnauthenticated)
	}
}
