package proxy

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/netx/tcpwatch"
)

const (
	// lingerTimeout is how long an answer may take to be read once writing has failed.
	lingerTimeout = 250 * time.Millisecond
	// uploadLingerTimeout is that time for an upload. It hardly ever passes, since whoever reads
	// the answer then closes the connection. A busy machine may take seconds to get to
	// that, and the upload would be lost. The bound is for a reader that waits for the
	// writer, as TLS may.
	uploadLingerTimeout = time.Minute
)

// lingeringConn is a connection that reports a failed write a little later. A server
// that refuses an upload at its header answers and closes; net/http prefers the
// write error that follows to the 401 that is already in the receive buffer, and
// there would be nothing to replay for.
type lingeringConn struct {
	net.Conn
	closed   context.Context
	close    context.CancelFunc
	isUpload atomic.Bool // the request has a body: somebody reads while it is written
}

func newLingeringConn(conn net.Conn) *lingeringConn {
	l := &lingeringConn{Conn: conn}
	l.closed, l.close = context.WithCancel(context.Background())
	return l
}

// Write implements net.Conn.
func (l *lingeringConn) Write(p []byte) (int, error) {
	n, err := l.Conn.Write(p)
	if err != nil && !errors.Is(err, tcpwatch.ErrMoved) {
		l.waitForClose()
	}
	return n, err
}

func (l *lingeringConn) waitForClose() {
	limit := lingerTimeout
	if l.isUpload.Load() {
		limit = uploadLingerTimeout
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-t.C:
	case <-l.closed.Done():
	}
}

// SetWriteDeadline implements net.Conn. Only TLS calls it, before the farewell with which
// it closes. Nobody reads any more then, and net/http holds a lock that other requests
// wait for.
func (l *lingeringConn) SetWriteDeadline(t time.Time) error {
	l.close()
	return l.Conn.SetWriteDeadline(t)
}

// NetConn returns the connection below, as that of tls.Conn does.
func (l *lingeringConn) NetConn() net.Conn { return l.Conn }

// Close implements net.Conn.
func (l *lingeringConn) Close() error {
	l.close()
	return l.Conn.Close()
}
