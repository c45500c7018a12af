package memnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// windowBytes is how many bytes one direction of a stream buffers before Write blocks.
const windowBytes = 256 << 10

// streamBuffer is one direction of a stream. It holds the bytes that one end has written and the
// other end has not read. All fields are guarded by the network's mutex.
type streamBuffer struct {
	net           *Net
	link          direction
	cond          *sync.Cond
	segments      []segment
	size          int
	lastArrivalAt time.Time // when the latest segment arrives; later segments never overtake it
	writerClosed  bool      // queued segments can still be read
	readerClosed  bool      // the writer gets an error, unless the link is blocked
	err           error     // set by a reset; nothing is delivered afterwards
}

// segment holds the bytes of one Write and their arrival time.
type segment struct {
	data      []byte
	arrivesAt time.Time
}

// streamConn is one end of a stream.
type streamConn struct {
	host          *Host
	in, out       *streamBuffer
	local, remote *net.TCPAddr
	readDeadline  time.Time
	writeDeadline time.Time
	closed        bool
}

func newStream(a, b *Host, aPort, bPort uint16) (ours, theirs *streamConn) {
	there, back := newStreamBuffer(a, b), newStreamBuffer(b, a)
	ours = &streamConn{host: a, in: back, out: there, local: a.tcpAddr(aPort), remote: b.tcpAddr(bPort)}
	theirs = &streamConn{host: b, in: there, out: back, local: b.tcpAddr(bPort), remote: a.tcpAddr(aPort)}
	a.conns[ours] = struct{}{}
	b.conns[theirs] = struct{}{}
	return ours, theirs
}

func newStreamBuffer(from, to *Host) *streamBuffer {
	buf := &streamBuffer{net: from.net, link: direction{from.addr, to.addr}}
	buf.cond = sync.NewCond(&buf.net.mu)
	buf.net.buffers[buf] = struct{}{}
	return buf
}

// Read implements net.Conn.
func (c *streamConn) Read(b []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	for {
		if c.closed {
			return 0, c.wrapError("read", net.ErrClosed)
		}
		if deadlinePassed(c.readDeadline) {
			return 0, c.wrapError("read", os.ErrDeadlineExceeded)
		}
		if n, ok, err := c.in.readArrived(b); ok {
			if err != nil && err != io.EOF { //nolint:errorlint // readArrived returns io.EOF unwrapped
				err = c.wrapError("read", err)
			}
			return n, err
		}
		c.in.wait(c.readDeadline)
	}
}

// readArrived moves the bytes that have arrived into b. ok is false if the reader has to wait.
func (buf *streamBuffer) readArrived(b []byte) (n int, ok bool, err error) {
	if buf.err != nil {
		return 0, true, buf.err
	}
	if buf.net.isBlocked(buf.link.from, buf.link.to) {
		return 0, false, nil
	}
	now := time.Now()
	for n < len(b) && len(buf.segments) > 0 && !buf.segments[0].arrivesAt.After(now) {
		m := copy(b[n:], buf.segments[0].data)
		n += m
		if buf.segments[0].data = buf.segments[0].data[m:]; len(buf.segments[0].data) == 0 {
			buf.segments = buf.segments[1:]
		}
	}
	if n > 0 || len(b) == 0 {
		buf.size -= n
		buf.cond.Broadcast()
		return n, true, nil
	}
	if buf.writerClosed && len(buf.segments) == 0 && !buf.lastArrivalAt.After(now) {
		return 0, true, io.EOF
	}
	return 0, false, nil
}

// wait blocks until the buffer's state changes, the next segment arrives, or the deadline passes.
func (buf *streamBuffer) wait(deadline time.Time) {
	next := deadline
	if buf.lastArrivalAt.After(time.Now()) {
		at := buf.lastArrivalAt // this is also when the end of the stream arrives
		if len(buf.segments) > 0 && buf.segments[0].arrivesAt.After(time.Now()) {
			at = buf.segments[0].arrivesAt
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	if !next.IsZero() {
		t := time.AfterFunc(time.Until(next), buf.cond.Broadcast)
		defer t.Stop()
	}
	buf.cond.Wait()
}

// Write implements net.Conn. It blocks only while the window is full.
func (c *streamConn) Write(b []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	written := 0
	for {
		if c.closed {
			return written, c.wrapError("write", net.ErrClosed)
		}
		if err := c.out.writeError(); err != nil {
			return written, c.wrapError("write", err)
		}
		if deadlinePassed(c.writeDeadline) {
			return written, c.wrapError("write", os.ErrDeadlineExceeded)
		}
		if n := min(windowBytes-c.out.size, len(b)-written); n > 0 {
			c.out.enqueue(b[written : written+n])
			written += n
		}
		if written == len(b) {
			return written, nil
		}
		c.out.wait(c.writeDeadline)
	}
}

// writeError returns the error that a write gets because its bytes would never be read, or nil.
func (buf *streamBuffer) writeError() error {
	if buf.err == nil && buf.readerClosed && !buf.net.isBlocked(buf.link.from, buf.link.to) {
		return syscall.EPIPE
	}
	return buf.err
}

func (buf *streamBuffer) enqueue(b []byte) {
	buf.lastArrivalAt = buf.nextArrival()
	buf.segments = append(buf.segments, segment{append([]byte(nil), b...), buf.lastArrivalAt})
	buf.size += len(b)
	buf.cond.Broadcast()
}

// nextArrival returns when a segment that is sent now arrives, which is never before an earlier
// segment.
func (buf *streamBuffer) nextArrival() time.Time {
	l := buf.net.linkFor(buf.link)
	at := time.Now().Add(l.delay)
	for buf.net.drawLoss(l) {
		at = at.Add(retransmitTimeout)
	}
	if at.Before(buf.lastArrivalAt) {
		at = buf.lastArrivalAt
	}
	return at
}

// Close implements net.Conn. Bytes that were already written are still delivered.
func (c *streamConn) Close() error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if c.closed {
		return c.wrapError("close", net.ErrClosed)
	}
	c.closed = true
	c.out.writerClosed, c.out.lastArrivalAt = true, c.out.nextArrival()
	c.in.readerClosed = true
	delete(c.host.conns, c)
	c.wakeWaiters()
	return nil
}

// abort ends a stream because its host has died or moved. The peer notices only if reset is true.
func (c *streamConn) abort(reset bool) {
	c.closed = true
	if reset {
		c.out.err, c.in.err = syscall.ECONNRESET, syscall.ECONNRESET
	}
	c.wakeWaiters()
}

// wakeWaiters wakes the goroutines that are blocked on either end of the stream, and unregisters
// buffers that are no longer in use.
func (c *streamConn) wakeWaiters() {
	for _, buf := range []*streamBuffer{c.in, c.out} {
		if buf.cond.Broadcast(); buf.err != nil || (buf.writerClosed && buf.readerClosed) {
			delete(buf.net.buffers, buf)
		}
	}
}

// LocalAddr implements net.Conn.
func (c *streamConn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *streamConn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements net.Conn.
func (c *streamConn) SetDeadline(t time.Time) error {
	return c.setDeadlines(t, &c.readDeadline, &c.writeDeadline)
}

// SetReadDeadline implements net.Conn.
func (c *streamConn) SetReadDeadline(t time.Time) error { return c.setDeadlines(t, &c.readDeadline) }

// SetWriteDeadline implements net.Conn.
func (c *streamConn) SetWriteDeadline(t time.Time) error { return c.setDeadlines(t, &c.writeDeadline) }

func (c *streamConn) setDeadlines(t time.Time, which ...*time.Time) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	for _, d := range which {
		*d = t
	}
	c.wakeWaiters()
	return nil
}

func (c *streamConn) wrapError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func deadlinePassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// streamListener accepts the streams that are dialled to one port.
type streamListener struct {
	host  *Host
	addr  netip.Addr // only reported by Addr; the listener accepts on every address of the host
	port  uint16
	queue chan *streamConn
	done  chan struct{}
}

// Accept implements net.Listener.
func (l *streamListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, opError("accept", "tcp", l.Addr(), net.ErrClosed)
	}
}

// Close implements net.Listener.
func (l *streamListener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	l.close()
	return nil
}

func (l *streamListener) close() {
	if l.host.listeners[l.port] == l {
		delete(l.host.listeners, l.port)
		close(l.done)
	}
}

// Addr implements net.Listener.
func (l *streamListener) Addr() net.Addr {
	return &net.TCPAddr{IP: l.addr.AsSlice(), Port: int(l.port)}
}
