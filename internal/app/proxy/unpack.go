package proxy

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"io"
	"iter"
)

// maxDecompressedBytes is what is read of a packed answer, in bytes: a list of 40,000 instances.
// A few packed bytes may stand for any number of others.
const maxDecompressedBytes = 16 << 20

// streamDecompressor unpacks a text that comes in pieces, and keeps none of them. It runs only while
// it is given one.
type streamDecompressor struct {
	pending  []byte // is still to be read
	resume   func() (struct{}, bool)
	stop     func()
	yield    func(struct{}) bool // for the next piece; false: there is none
	complete bool
}

// newStreamDecompressor returns an unpacker that writes to a reader of the text.
func newStreamDecompressor(to io.Writer) *streamDecompressor {
	u := new(streamDecompressor)
	u.resume, u.stop = iter.Pull(func(yield func(struct{}) bool) {
		u.yield = yield
		if text, err := newDecompressingReader(u); err == nil {
			n, err := io.Copy(to, io.LimitReader(text, maxDecompressedBytes))
			u.complete = err == nil && n < maxDecompressedBytes
		}
	})
	return u
}

// newDecompressingReader reads gzip, and deflate with its header or, as some servers send it, without one
// (RFC 9110, 8.4.1.2).
func newDecompressingReader(r io.Reader) (io.Reader, error) {
	b := bufio.NewReader(r)
	head, err := b.Peek(2)
	switch {
	case err != nil:
		return nil, err
	case head[0] == 0x1f && head[1] == 0x8b:
		return gzip.NewReader(b)
	case head[0]&0x0f == 8 && (int(head[0])<<8|int(head[1]))%31 == 0: // RFC 1950, 2.2
		return zlib.NewReader(b)
	}
	return flate.NewReader(b), nil
}

// Read implements io.Reader for what unpacks.
func (u *streamDecompressor) Read(p []byte) (int, error) {
	for len(u.pending) == 0 {
		if !u.yield(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(p, u.pending)
	u.pending = u.pending[n:]
	return n, nil
}

// feed takes the next piece.
func (u *streamDecompressor) feed(piece []byte) {
	if len(piece) > 0 {
		u.pending = piece
		u.resume()
	}
}

// finish reports whether the text was whole, or nothing came.
func (u *streamDecompressor) finish() bool {
	u.stop()
	return u.complete || u.yield == nil
}
