package cluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// These constants limit a memberlist stream. A thousand members with full metadata take about 600
// KB. memberlist allocates 150 bytes for every node that a header announces, before it has read any
// of them.
const (
	maxStreamBytes       = 1 << 20
	maxNodes             = 4096
	maxUserState         = maxState + 1 // the delegate's state and our version byte
	maxSmallStreamBytes  = 4 << 10      // pings, acks and errors
	maxStreamHeaderBytes = 128          // a header has at most three short fields
)

// errStream is the reason for refusing a stream before memberlist has read it.
var errStream = errors.New("a peer sent an invalid gossip message")

// validatingConn lets memberlist read a stream only after its header has been validated, and only
// up to the size limit for its message type.
type validatingConn struct {
	net.Conn
	dialled   bool            // this node opened the stream, so it carries a response
	onInvalid func(err error) // called when the stream is refused

	head      []byte // validated bytes that memberlist has not read yet
	remaining int    // bytes that memberlist may still read
	validated bool
	err       error
}

// Read implements net.Conn. It needs no lock, because memberlist reads a connection from one
// goroutine.
func (c *validatingConn) Read(p []byte) (int, error) {
	if !c.validated && c.err == nil {
		c.err = c.readHeader()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.remaining <= 0 {
		c.err = fmt.Errorf("%w: the message exceeds the size limit for its type", errStream)
		c.onInvalid(c.err)
		return 0, c.err
	}
	p = p[:min(len(p), c.remaining)]
	n := copy(p, c.head)
	c.head = c.head[n:]
	var err error
	if n == 0 {
		n, err = c.Conn.Read(p)
	}
	c.remaining -= n
	return n, err
}

// readHeader reads until the header is complete or has been refused.
func (c *validatingConn) readHeader() error {
	buf := make([]byte, maxStreamHeaderBytes)
	have := 0
	for {
		n, err := c.Conn.Read(buf[have:])
		have += n
		if limit, ok, verr := validateHeader(buf[:have], c.dialled); verr != nil {
			c.onInvalid(verr)
			return verr
		} else if ok {
			c.head, c.remaining, c.validated = buf[:have], limit, true
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// validateHeader returns the size limit for a stream that begins with b. Ok is false if b is still
// too short to decide. memberlist writes a header as a map of named integers, so any other encoding
// is refused, even if its decoder would accept it.
func validateHeader(b []byte, dialled bool) (limit int, ok bool, err error) {
	if len(b) == 0 {
		return 0, false, nil
	}
	kind := b[0]
	isIncomingPing := kind == msgPing && !dialled
	isShortReply := (kind == msgAck || kind == msgError) && dialled
	switch {
	case isIncomingPing || isShortReply:
		return maxSmallStreamBytes, true, nil
	case kind == msgPushPull:
		ok, err = validateFields(b[1:], map[string]uint64{"Nodes": maxNodes, "UserStateLen": maxUserState, "Join": 1})
	case kind == msgUser && !dialled:
		ok, err = validateFields(b[1:], map[string]uint64{"UserMsgLen": maxUserState})
	default:
		return 0, false, fmt.Errorf("%w: unknown message type %d", errStream, kind)
	}
	if err == nil && !ok && len(b) >= maxStreamHeaderBytes {
		err = fmt.Errorf("%w: the header is too long", errStream)
	}
	return maxStreamBytes, ok, err
}

// validateFields checks a msgpack map of integers and booleans against the limit for each field. It
// deletes the fields that it has seen from bounds.
func validateFields(b []byte, bounds map[string]uint64) (ok bool, err error) {
	r := msgpackReader{b: b}
	count := r.readMapLen()
	if r.err == nil && count > len(bounds) {
		return false, fmt.Errorf("%w: a header has an unexpected number of fields (%d)", errStream, count)
	}
	for range count {
		name, value := r.readString(), r.readNumber()
		if r.err != nil {
			break
		}
		bound, known := bounds[name]
		if !known || value > bound {
			return false, fmt.Errorf("%w: header field %.16q has the invalid value %d", errStream, name, value)
		}
		delete(bounds, name) // This refuses a duplicate field, whose last value the decoder would use.
	}
	if errors.Is(r.err, io.ErrUnexpectedEOF) {
		return false, nil // More data may follow.
	}
	return r.err == nil, r.err
}

// msgpackReader reads the subset of msgpack that stream headers use. It keeps its first error, and
// reads only zeros from then on.
type msgpackReader struct {
	b   []byte
	err error // io.ErrUnexpectedEOF if b has ended
}

func (r *msgpackReader) next(n int) []byte {
	if n > len(r.b) {
		r.err = cmp.Or(r.err, io.ErrUnexpectedEOF)
	}
	if r.err != nil {
		return make([]byte, n)
	}
	head := r.b[:n]
	r.b = r.b[n:]
	return head
}

func (r *msgpackReader) failUnexpectedTag(expected string, tag byte) {
	r.err = cmp.Or(r.err, fmt.Errorf("%w: %s expected, found %#x", errStream, expected, tag))
}

func (r *msgpackReader) readMapLen() int {
	tag := r.next(1)[0]
	if tag&0xf0 != 0x80 {
		r.failUnexpectedTag("a map", tag)
	}
	return int(tag & 0x0f)
}

func (r *msgpackReader) readString() string {
	tag := r.next(1)[0]
	if tag&0xe0 != 0xa0 {
		r.failUnexpectedTag("a short name", tag)
	}
	return string(r.next(int(tag & 0x1f)))
}

// readNumber reads an unsigned integer, or a boolean as 0 or 1.
func (r *msgpackReader) readNumber() uint64 {
	switch tag := r.next(1)[0]; {
	case tag < 0x80:
		return uint64(tag)
	case tag == 0xc2, tag == 0xc3:
		return uint64(tag - 0xc2)
	case tag >= 0xcc && tag <= 0xcf, tag >= 0xd0 && tag <= 0xd3:
		size := 1 << ((tag - 0xcc) & 3)
		var wide [8]byte
		copy(wide[8-size:], r.next(size))
		return binary.BigEndian.Uint64(wide[:]) // A negative number reads as a huge one.
	default:
		r.failUnexpectedTag("a number", tag)
		return 0
	}
}
