package proxy

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/tcpwatch"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// lingerTimeout is how long a write error is held back, so that the response can be read first.
	lingerTimeout = 250 * time.Millisecond
	// uploadLingerTimeout replaces lingerTimeout for uploads. It rarely elapses, because the
	// goroutine that reads the response then closes the connection. On a busy machine that can take
	// seconds, and a shorter timeout would lose the upload. The limit exists for a reader that
	// waits for the writer, as TLS may.
	uploadLingerTimeout = time.Minute
)

// lingeringConn is a connection that delays write errors. A server that rejects an upload at its
// header responds and closes the connection. net/http would report the resulting write error
// instead of the 401 that is already in the receive buffer, and the upload would not be replayed.
type lingeringConn struct {
	net.Conn
	closed   context.Context
	close    context.CancelFunc
	isUpload atomic.Bool // the request has a body, so another goroutine reads while it is written
}

func newLingeringConn(conn net.Conn) *lingeringConn {
	l := &lingeringConn{Conn: conn}
	l.closed, l.close = context.WithCancel(context.Background())
	return l
}

// Write implements net.Conn.
func (l *lingeringConn) Write(p []byte) (int, error) {
	n, err := l.Conn.Write(p)
	if err != nil && !errors.Is(err, tcpwatch.ErrLocalAddrLost) {
		l.waitForClose()
	}
	return n, err
}

func (l *lingeringConn) waitForClose() {
	limit := lingerTimeout
	if l.isUpload.Load() {
		limit = uploadLingerTimeout
	}
	taskgroup.Sleep(l.closed, limit)
}

// SetWriteDeadline implements net.Conn, and ends the lingering. Only TLS calls it, before it sends
// close_notify. No response is read after that, and net/http then holds a lock that other requests
// wait for.
func (l *lingeringConn) SetWriteDeadline(t time.Time) error {
	l.close()
	return l.Conn.SetWriteDeadline(t)
}

// NetConn returns the wrapped connection, like tls.Conn.NetConn.
func (l *lingeringConn) NetConn() net.Conn { return l.Conn }

// Close implements net.Conn.
func (l *lingeringConn) Close() error {
	l.close()
	return l.Conn.Close()
}
