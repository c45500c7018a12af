// Package noreset keeps a test server from resetting its connections on Windows.
//
// Closing a socket with unread data resets the connection. Windows then discards what the client has
// received but not yet read, such as the alert with which a TLS 1.3 server demands a certificate.
// Other systems keep that data, so their tests still cover the reset.
package noreset

import (
	"io"
	"net"
	"runtime"
	"time"
)

// closeTimeout limits the wait for a client that never closes its side.
const closeTimeout = time.Minute

// OnWindows wraps a TCP listener so that its connections close without a reset. On other systems, it
// returns the listener itself.
func OnWindows(l net.Listener) net.Listener {
	if runtime.GOOS != "windows" {
		return l
	}
	return lingeringListener{l}
}

type lingeringListener struct{ net.Listener }

// Accept implements net.Listener.
func (l lingeringListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if tcp, ok := conn.(*net.TCPConn); ok {
		return lingeringConn{tcp}, nil
	}
	return conn, err
}

type lingeringConn struct{ *net.TCPConn }

// Close waits until the client has closed its side too.
func (c lingeringConn) Close() error {
	_ = c.CloseWrite()
	_ = c.SetReadDeadline(time.Now().Add(closeTimeout))
	_, _ = io.Copy(io.Discard, c.TCPConn)
	return c.TCPConn.Close()
}
