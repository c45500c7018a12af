package proxy

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"io"
	"iter"
)

// maxUnpacked is what is read of a packed answer, in bytes: a list of 40,000 instances.
// A few packed bytes may stand for any number of others.
const maxUnpacked = 16 << 20

// unpacker unpacks a text that comes in pieces, and keeps none of them. It runs only while
// it is given one.
type unpacker struct {
	piece []byte // is still to be read
	next  func() (struct{}, bool)
	stop  func()
	wait  func(struct{}) bool // for the next piece; false: there is none
	whole bool
}

// unpack returns an unpacker that writes to a reader of the text.
func unpack(to io.Writer) *unpacker {
	u := new(unpacker)
	u.next, u.stop = iter.Pull(func(yield func(struct{}) bool) {
		u.wait = yield
		if text, err := unpacked(u); err == nil {
			n, err := io.Copy(to, io.LimitReader(text, maxUnpacked))
			u.whole = err == nil && n < maxUnpacked
		}
	})
	return u
}

// unpacked reads gzip, and deflate with its header or, as some servers send it, without one
// (RFC 9110, 8.4.1.2).
func unpacked(r io.Reader) (io.Reader, error) {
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
func (u *unpacker) Read(p []byte) (int, error) {
	for len(u.piece) == 0 {
		if !u.wait(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(p, u.piece)
	u.piece = u.piece[n:]
	return n, nil
}

// pass takes the next piece.
func (u *unpacker) pass(piece []byte) {
	if len(piece) > 0 {
		u.piece = piece
		u.next()
	}
}

// end reports whether the text was whole, or nothing came.
func (u *unpacker) end() bool {
	u.stop()
	return u.whole || u.wait == nil
}
