package proxy

import (
	"bufio"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxTLSRecordSize is the largest payload of a TLS record (RFC 8446, 5.1).
	maxTLSRecordSize = 16 << 10
	// maxBatchWait is how long a read waits for more bytes after the first ones have arrived. It is
	// enough to fill a buffer at 1 Gbit/s, and bounds the delay if the archive pauses.
	maxBatchWait = 2 * time.Millisecond
	// recordBufferSize holds four full records with their overhead. Linux passes at most 64 KiB
	// through its network stack at once, so a larger buffer would save little.
	recordBufferSize = 4*maxTLSRecordSize + 1<<10
)

// batchingConn wraps a connection to an archive, above TLS, and moves large bodies in fewer system
// calls. crypto/tls returns one record for each read and makes one write for each record, although
// a system call for several records costs little more than one for a single record.
//
// It must not wrap a connection that allows TLS renegotiation. That handshake runs inside a read,
// where it would fail at the batch's deadline, or wait for a message that is still in the
// recordBuffer.
type batchingConn struct {
	net.Conn
	records *recordBuffer // the layer below TLS; nil without TLS
}

// NetConn returns the wrapped connection, like tls.Conn.NetConn.
func (c *batchingConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn. It keeps filling p while the archive sends at least a full record for
// each read, but no longer than maxBatchWait. It overwrites the read deadline, which http.Transport
// does not use.
func (c *batchingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil || n < maxTLSRecordSize || n == len(p) || c.SetReadDeadline(time.Now().Add(maxBatchWait)) != nil {
		return n, err
	}
	defer c.SetReadDeadline(time.Time{}) //nolint:errcheck // fails only if the connection is closed
	for more := n; err == nil && more >= maxTLSRecordSize && n < len(p); n += more {
		more, err = c.Conn.Read(p[n:])
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return n, nil // TLS keeps an incomplete record for the next read.
	}
	return n, err
}

// Write implements net.Conn. It collects all records but the last, whose write then sends them.
// Nothing remains buffered afterwards. A separate flush would block outside of tls.Conn.Write,
// where tls.Conn.Close does not interrupt it.
func (c *batchingConn) Write(p []byte) (int, error) {
	if c.records == nil || len(p) <= maxTLSRecordSize {
		return c.Conn.Write(p)
	}
	lastRecord := (len(p) - 1) / maxTLSRecordSize * maxTLSRecordSize
	c.records.collecting.Store(true)
	n, err := c.Conn.Write(p[:lastRecord])
	c.records.collecting.Store(false)
	if err != nil {
		return n, err
	}
	more, err := c.Conn.Write(p[lastRecord:])
	return n + more, err
}

// recordBuffer wraps a connection below TLS, and joins the records that TLS writes while collecting
// is set. It holds a buffer only during batchingConn.Write, so idle connections and downloads cost
// no memory.
type recordBuffer struct {
	net.Conn
	pool       *sync.Pool // of *bufio.Writer; see newRecordBufferPool
	collecting atomic.Bool
	pending    *bufio.Writer // needs no lock, because TLS never overlaps two writes
}

func newRecordBufferPool() *sync.Pool {
	return &sync.Pool{New: func() any { return bufio.NewWriterSize(nil, recordBufferSize) }}
}

// NetConn returns the wrapped connection, like tls.Conn.NetConn.
func (b *recordBuffer) NetConn() net.Conn { return b.Conn }

// Write implements net.Conn.
func (b *recordBuffer) Write(p []byte) (int, error) {
	collecting := b.collecting.Load()
	if b.pending == nil {
		if !collecting {
			return b.Conn.Write(p)
		}
		b.pending = b.pool.Get().(*bufio.Writer)
		b.pending.Reset(b.Conn)
	}
	n, err := b.pending.Write(p)
	if collecting && err == nil {
		return n, nil
	}
	err = b.pending.Flush() // It also returns the error of the write above.
	b.pending.Reset(nil)
	b.pool.Put(b.pending)
	b.pending = nil
	return n, err
}
