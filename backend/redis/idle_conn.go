package redis

import (
	"net"
	"syscall"
	"time"
)

// idleConn is a connection that closes itself when it has been unused for a while. go-redis checks
// a connection's idle time only when it needs a connection. Without idleConn, all connections from
// a busy moment would stay open, and an idle fleet would use up Redis's maxclients.
type idleConn struct {
	net.Conn
	timeout time.Duration
	timer   *time.Timer
}

// idleSyscallConn is an idleConn that exposes its socket, which lets go-redis check the connection
// without reading from it.
type idleSyscallConn struct {
	*idleConn
	syscall.Conn
}

// withIdleTimeout wraps conn so that it is closed after timeout without a read or a write.
func withIdleTimeout(conn net.Conn, timeout time.Duration) net.Conn {
	idle := &idleConn{Conn: conn, timeout: timeout, timer: time.AfterFunc(timeout, func() { _ = conn.Close() })}
	if raw, ok := conn.(syscall.Conn); ok {
		return idleSyscallConn{idle, raw}
	}
	return idle
}

// Read implements net.Conn.
func (c *idleConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil { // after an error the connection may be closed, and needs no timer
		c.timer.Reset(c.timeout)
	}
	return n, err
}

// Write implements net.Conn.
func (c *idleConn) Write(b []byte) (int, error) {
	c.timer.Reset(c.timeout)
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *idleConn) Close() error {
	c.timer.Stop()
	return c.Conn.Close()
}
