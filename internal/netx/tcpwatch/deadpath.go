// Package tcpwatch gives up TCP connections whose path is dead, and not those
// whose other end takes its time.
//
// Both look the same from above: nothing comes back. Below, a remote that has
// stopped reading still acknowledges, and a path that has lost a router does not.
// So each connection has keep-alive for while it is idle, and for while it is not a
// look at the kernel's TCP_INFO; docs/decisions.md, Dead connections are closed early,
// compares it with socket options. Elsewhere than on Linux the second is left to the
// kernel's patience.
package tcpwatch

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// keepAlive finds out within 11 s that a kept connection leads nowhere: this host
// has another address since, or a firewall has forgotten the connection. The next
// request would be sent into it and wait for its answer's whole time. A remote that
// thinks about its answer answers the probes. Conn looks after what is sent in
// those 11 s.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}

// ackTimeout is how long a remote's host may acknowledge nothing of what was
// sent to it. It is longer than keepAlive needs (11 s), so that a request that
// net/http sends again does not meet another kept connection of the same dead
// path; and longer than a router or a virtual machine takes to move.
const ackTimeout = 15 * time.Second

// errAckTimeout is what the kernel would say as well, after a quarter of an hour.
var errAckTimeout = fmt.Errorf("the remote's host acknowledges nothing: %w", syscall.ETIMEDOUT)

// ErrMoved is for a kept connection from an address that this host has no more.
// Nothing was sent into it, so net/http takes another one.
var ErrMoved = fmt.Errorf("this host has lost the connection's address: %w", syscall.EADDRNOTAVAIL)

// Dialer returns a function that dials as net.Dialer does, and watches what it has
// connected.
func Dialer(timeout time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: timeout, KeepAliveConfig: keepAlive}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, addr)
		if tcp, ok := conn.(*net.TCPConn); ok && err == nil {
			return Watch(tcp, ackTimeout), nil
		}
		return conn, err
	}
}

// Conn is a TCP connection that is given up when its path is dead. keepAlive
// sees to that while nothing is on its way to the remote; but what has been sent
// and is not acknowledged holds keep-alive back, and is repeated for 15 min. A
// remote that has stopped reading still acknowledges and is waited for, which is
// why this is not TCP_USER_TIMEOUT.
type Conn struct {
	*net.TCPConn
	limit         time.Duration
	timer         *time.Timer
	dead          atomic.Bool
	createdAt     time.Time
	lastReadNanos atomic.Int64 // when something was read, in ns since made; 0: not since the last write
}

// Watch gives conn up once the remote's host has acknowledged nothing for limit of
// what it was sent.
func Watch(conn *net.TCPConn, limit time.Duration) *Conn {
	c := &Conn{TCPConn: conn, limit: limit, createdAt: time.Now()}
	c.timer = time.AfterFunc(limit, c.checkPath)
	c.timer.Reset(limit) // look reads timer, which is set only now
	return c
}

// checkPath gives the connection up, or looks again when it could next be time. At a
// connection that is closed it ends.
func (c *Conn) checkPath() {
	sinceAck, unacknowledged, err := ackStatus(c.TCPConn)
	switch {
	case err != nil:
	case unacknowledged && sinceAck >= c.limit:
		c.dead.Store(true)
		// A reset: the kernel would go on sending, and a STOW that was reported as
		// failed be stored when the path is back.
		c.SetLinger(0)    //nolint:errcheck // fails only where it is closed
		c.TCPConn.Close() //nolint:errcheck // nobody could do more
	default:
		c.timer.Reset(max(c.limit-sinceAck, time.Second))
	}
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	c.lastReadNanos.Store(int64(time.Since(c.createdAt)))
	return n, c.translateError(err)
}

// addrCheckInterval is for how long what was read proves that this host has the address. To look
// costs a socket, which is a fifth of a small request's processor time.
const addrCheckInterval = 10 * time.Millisecond

// Write implements net.Conn. Before a request on a kept connection it looks
// whether this host still has the address, and not between the pieces of an
// upload, which survives a short absence.
func (c *Conn) Write(p []byte) (int, error) {
	if lastRead := time.Duration(c.lastReadNanos.Swap(0)); lastRead != 0 && time.Since(c.createdAt)-lastRead >= addrCheckInterval && localAddrLost(c.TCPConn) {
		return 0, ErrMoved
	}
	n, err := c.TCPConn.Write(p)
	return n, c.translateError(err)
}

// localAddrLost reports whether this host no longer has the connection's address: a
// socket could not be bound to it any more.
func localAddrLost(conn *net.TCPConn) bool {
	local, ok := conn.LocalAddr().(*net.TCPAddr)
	if !ok {
		return false
	}
	probe, err := net.ListenUDP("udp", &net.UDPAddr{IP: local.IP, Zone: local.Zone})
	if err == nil {
		probe.Close() //nolint:errcheck // nothing was sent
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL)
}

// translateError tells a connection that was given up from one that was closed.
func (c *Conn) translateError(err error) error {
	if err != nil && c.dead.Load() {
		return errAckTimeout
	}
	return err
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.timer.Stop()
	return c.TCPConn.Close()
}
