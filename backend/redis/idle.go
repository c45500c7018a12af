package redis

import (
	"net"
	"syscall"
	"time"
)

// idleConn is a connection that ends when nobody has used it for a while. The library looks
// how long one has been idle only when it needs one, so all that a busy moment took would
// stay, and a fleet at rest would use up Redis' maxclients.
type idleConn struct {
	net.Conn
	timeout time.Duration
	timer   *time.Timer
}

// idleSyscallConn is a resting connection that the library can look at without reading from it.
type idleSyscallConn struct {
	*idleConn
	syscall.Conn
}

// withIdleTimeout returns conn as one that ends after limit without use.
func withIdleTimeout(conn net.Conn, timeout time.Duration) net.Conn {
	r := &idleConn{Conn: conn, timeout: timeout, timer: time.AfterFunc(timeout, func() { _ = conn.Close() })}
	if raw, ok := conn.(syscall.Conn); ok {
		return idleSyscallConn{r, raw}
	}
	return r
}

// Read implements net.Conn.
func (r *idleConn) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	if err == nil { // else it may have been closed, and needs no timer
		r.timer.Reset(r.timeout)
	}
	return n, err
}

// Write implements net.Conn.
func (r *idleConn) Write(b []byte) (int, error) {
	r.timer.Reset(r.timeout)
	return r.Conn.Write(b)
}

// Close implements net.Conn.
func (r *idleConn) Close() error {
	r.timer.Stop()
	return r.Conn.Close()
}
