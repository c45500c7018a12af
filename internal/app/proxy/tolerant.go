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

// maxHeaderBytes bounds the header of an answer.
const maxHeaderBytes = 256 << 10

// lenientConn is a connection to an archive as http.Transport gets it, above TLS. It hands the
// headers of answers on as libcurl understands them: net/http refuses an answer that has
// stored a study because of a field that says nothing, or says the same thing twice. Only
// what takes no guessing is fixed, and a fixed answer ends its connection, so that it
// cannot touch another request.
type lenientConn struct {
	net.Conn
	pool          *bufferPool
	expectsHeader atomic.Bool // the next byte begins an answer

	partial []byte // of a header that is not whole
	ready   []byte // to be read before anything else
	readErr error  // comes after that
}

func newLenientConn(conn net.Conn, pool *bufferPool) *lenientConn {
	c := &lenientConn{Conn: conn, pool: pool}
	c.expectsHeader.Store(true)
	return c
}

// NetConn returns the connection below, as that of tls.Conn does.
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
	// http.Transport reads a kept connection before its next request: so due is of
	// interest only now.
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

// processHeaders moves whole headers from held to ready, and reports whether the rest is to be read
// as it is. After an interim answer (RFC 9110, 15.2) comes another header.
func (c *lenientConn) processHeaders() bool {
	for len(c.partial) > 0 {
		end := headerEnd(c.partial)
		switch {
		case !bytes.HasPrefix(c.partial, statusLinePrefix[:min(len(statusLinePrefix), len(c.partial))]):
			c.expectsHeader.Store(false) // net/http says what it is not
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

// headerEnd returns where the body begins, or -1.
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

// isInterim knows the status of an answer that another one follows. A 101 is the last.
func isInterim(header []byte) bool {
	_, status, _ := bytes.Cut(header, []byte(" "))
	return bytes.HasPrefix(status, []byte("1")) && !bytes.HasPrefix(status, []byte("101"))
}

// isValidHeader reports whether net/http takes a header.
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

// isFolded reports whether a line goes on with the field above it (RFC 9112, 5.2).
func isFolded(line []byte) bool {
	return (line[0] == ' ' || line[0] == '\t') && !bytes.ContainsFunc(line, isControl)
}

func isControl(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }

// isValidField reports whether a line is a field that can be passed on.
func isValidField(line []byte) bool {
	colon := bytes.IndexByte(line, ':')
	for i, b := range line {
		if i < colon && !httpguts.IsTokenRune(rune(b)) || isControl(rune(b)) {
			return false
		}
	}
	return colon > 0
}

// repairHeader returns a header without what net/http refuses, or the same one if there is nothing
// to fix, or if that would take guessing: lengths that differ, a length beside a coding.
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

// ReadFrom implements io.ReaderFrom, for uploads: io.Copy has a buffer of a quarter of
// this size.
func (c *lenientConn) ReadFrom(r io.Reader) (int64, error) {
	buf := c.pool.Get()
	defer c.pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{c.Conn}, struct{ io.Reader }{r}, buf)
}
