package proxy

import (
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/net/http/httpguts"
)

// maxHeaderBytes limits the header of a response.
const maxHeaderBytes = 256 << 10

// lenientConn wraps a connection to an archive, above TLS, and repairs response headers that
// libcurl accepts but net/http does not. Without it, an upload that was stored would fail because
// of a malformed or repeated header field. Only unambiguous defects are repaired. A repaired
// response closes its connection, so that it cannot affect another request.
// A different HTTP parser would only have different faults.
type lenientConn struct {
	net.Conn
	pool          *bufferPool
	expectsHeader atomic.Bool // the next byte starts a response

	partial []byte // the beginning of an incomplete header
	ready   []byte // processed bytes that Read returns first
	readErr error  // returned after ready is used up
}

func newLenientConn(conn net.Conn, pool *bufferPool) *lenientConn {
	c := &lenientConn{Conn: conn, pool: pool}
	c.expectsHeader.Store(true)
	return c
}

// NetConn returns the wrapped connection, like tls.Conn.NetConn.
func (c *lenientConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *lenientConn) Read(p []byte) (int, error) {
	if len(c.ready) > 0 || c.readErr != nil {
		n := copy(p, c.ready)
		if c.ready = c.ready[n:]; n > 0 {
			return n, nil
		}
		return 0, c.readErr
	}
	n, err := c.Conn.Read(p)
	// http.Transport starts reading an idle connection before it sends the next request, so
	// expectsHeader must be checked after the read.
	if n == 0 || !c.expectsHeader.Load() {
		return n, err
	}
	if end := headerEnd(p[:n]); end > 0 && !isInterim(p[:end]) && isValidHeader(p[:end]) {
		c.expectsHeader.Store(false)
		return n, err
	}
	c.partial = append(c.partial[:0], p[:n]...)
	for err == nil && !c.processHeaders() && len(c.partial) <= maxHeaderBytes {
		n, err = c.Conn.Read(p)
		c.partial = append(c.partial, p[:n]...)
	}
	c.ready, c.partial, c.readErr = append(c.ready, c.partial...), nil, err
	return c.Read(p)
}

// processHeaders repairs the complete headers in partial and moves them to ready. It returns false
// if it needs more bytes to complete a header. An interim response (RFC 9110, 15.2) is followed by
// another header.
func (c *lenientConn) processHeaders() bool {
	for len(c.partial) > 0 {
		end := headerEnd(c.partial)
		switch {
		case !bytes.HasPrefix(c.partial, statusLinePrefix[:min(len(statusLinePrefix), len(c.partial))]):
			c.expectsHeader.Store(false) // This is not HTTP, which net/http will report.
			return true
		case end < 0:
			return false
		}
		header := c.partial[:end]
		c.ready = append(c.ready, repairHeader(header)...)
		c.partial = c.partial[end:]
		if !isInterim(header) {
			c.expectsHeader.Store(false)
			return true
		}
	}
	return true
}

var statusLinePrefix = []byte("HTTP/")

// headerEnd returns the offset at which the body begins, or -1 if the header is incomplete.
func headerEnd(b []byte) int {
	for from := 0; ; {
		line := bytes.IndexByte(b[from:], '\n')
		if line < 0 {
			return -1
		}
		from += line + 1
		if rest := b[from:]; bytes.HasPrefix(rest, []byte("\n")) {
			return from + 1
		} else if bytes.HasPrefix(rest, []byte("\r\n")) {
			return from + 2
		}
	}
}

// isInterim reports whether a header has a 1xx status other than 101, so that another response
// follows.
func isInterim(header []byte) bool {
	_, status, _ := bytes.Cut(header, []byte(" "))
	return bytes.HasPrefix(status, []byte("1")) && !bytes.HasPrefix(status, []byte("101"))
}

// isValidHeader reports whether net/http accepts a response header as it is.
func isValidHeader(header []byte) bool {
	var lengths, codings int
	_, rest, _ := bytes.Cut(header, []byte("\n"))
	for first := true; len(rest) > 0; first = false {
		var line []byte
		line, rest, _ = bytes.Cut(rest, []byte("\n"))
		if line = bytes.TrimSuffix(line, []byte("\r")); len(line) == 0 {
			break
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		switch {
		case isFolded(line) && !first:
		case !isValidField(line):
			return false
		case len(name) == len(lengthField) && bytes.EqualFold(name, lengthField):
			lengths++
			if bytes.IndexByte(value, ',') >= 0 {
				return false
			}
		case len(name) == len(codingField) && bytes.EqualFold(name, codingField):
			codings++
			if !bytes.EqualFold(bytes.TrimSpace(value), []byte("chunked")) {
				return false
			}
		}
	}
	return lengths <= 1 && codings <= 1
}

var lengthField, codingField = []byte("Content-Length"), []byte("Transfer-Encoding")

// isFolded reports whether a line continues the previous field (RFC 9112, 5.2).
func isFolded(line []byte) bool {
	return (line[0] == ' ' || line[0] == '\t') && !bytes.ContainsFunc(line, isControl)
}

func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }

// isValidField reports whether a line is a well-formed header field.
func isValidField(line []byte) bool {
	colon := bytes.IndexByte(line, ':')
	for i, b := range line {
		if i < colon && !httpguts.IsTokenRune(rune(b)) || isControl(rune(b)) {
			return false
		}
	}
	return colon > 0
}

// repairHeader removes malformed fields and merges repeated framing fields. It returns the header
// unchanged if it is valid, or if the framing is ambiguous, as with different lengths or with both
// a length and a transfer coding.
func repairHeader(header []byte) []byte {
	if isValidHeader(header) {
		return header
	}
	status, rest, _ := bytes.Cut(header, []byte("\n"))
	kept := append(bytes.Clone(status), '\n')
	var lengths, codings []string
	var keptPrevious bool
	for line := range bytes.Lines(rest) {
		line = bytes.TrimRight(line, "\r\n")
		name, value, _ := strings.Cut(string(line), ":")
		switch {
		case len(line) == 0:
		case strings.EqualFold(name, "Content-Length"):
			lengths, keptPrevious = append(lengths, commaSeparated(value)...), false
		case strings.EqualFold(name, "Transfer-Encoding"):
			codings, keptPrevious = append(codings, commaSeparated(value)...), false
		case isFolded(line) && keptPrevious, isValidField(line):
			kept, keptPrevious = append(append(kept, line...), "\r\n"...), true
		default:
			keptPrevious = false
		}
	}
	codings = slices.DeleteFunc(codings, func(c string) bool { return strings.EqualFold(c, "identity") })
	lengths, codings = slices.Compact(lengths), slices.CompactFunc(codings, strings.EqualFold)
	switch {
	case len(lengths)+len(codings) > 1:
		return header
	case len(lengths) == 1:
		kept = append(kept, "Content-Length: "+lengths[0]+"\r\n"...)
	case len(codings) == 1:
		kept = append(kept, "Transfer-Encoding: "+codings[0]+"\r\n"...)
	}
	return append(kept, "Connection: close\r\n\r\n"...)
}

func commaSeparated(value string) (all []string) {
	for item := range strings.SplitSeq(value, ",") {
		all = append(all, strings.TrimSpace(item))
	}
	return all
}

// ReadFrom implements io.ReaderFrom, so that uploads use a pooled buffer, which is four times as
// large as that of io.Copy.
func (c *lenientConn) ReadFrom(r io.Reader) (int64, error) {
	buf := c.pool.Get()
	defer c.pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{c.Conn}, struct{ io.Reader }{r}, buf)
}
