package dicomweb

import (
	"bufio"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"io"
	"iter"
)

// maxDecompressedBytes limits the decompressed size of a response, because a few compressed bytes
// can expand to any size. It is enough for a list of 40,000 instances.
const maxDecompressedBytes = 16 << 20

// streamDecompressor decompresses data that is pushed to it in pieces, without keeping them. The
// standard decompressors pull from an io.Reader, so they run in a coroutine (iter.Pull) that is
// resumed for each piece.
type streamDecompressor struct {
	pending  []byte // the unread rest of the current piece
	resume   func() (struct{}, bool)
	stop     func()
	yield    func(struct{}) bool // waits for the next piece, and returns false if there is none
	complete bool                // the stream ended properly and within the limit
}

// newStreamDecompressor returns a decompressor that writes its output to the given writer.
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

// newDecompressingReader detects and reads gzip, zlib, and the raw deflate that some servers send
// instead of zlib (RFC 9110, 8.4.1.2).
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

// DecompressShort returns the content of a complete compressed body. It returns nil if the body is
// incomplete or in an unknown format, or if the content reaches limit bytes.
func DecompressShort(body []byte, limit int64) []byte {
	reader, err := newDecompressingReader(bytes.NewReader(body))
	if err != nil {
		return nil
	}
	content, err := io.ReadAll(io.LimitReader(reader, limit))
	if err != nil || int64(len(content)) == limit {
		return nil
	}
	return content
}

// Read implements io.Reader. It supplies the compressed bytes to the coroutine.
func (d *streamDecompressor) Read(p []byte) (int, error) {
	for len(d.pending) == 0 {
		if !d.yield(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(p, d.pending)
	d.pending = d.pending[n:]
	return n, nil
}

// feed decompresses the next piece.
func (d *streamDecompressor) feed(piece []byte) {
	if len(piece) > 0 {
		d.pending = piece
		d.resume()
	}
}

// finish stops the coroutine, and reports whether the stream was complete or empty.
func (d *streamDecompressor) finish() bool {
	d.stop()
	return d.complete || d.yield == nil
}
