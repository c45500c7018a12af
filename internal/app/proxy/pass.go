package proxy

import (
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"strings"
	"sync"
	"time"
)

// forwardedHeader returns what of a caller's header its server may see. The values are shared:
// nobody changes them in place.
func (c *Config) forwardedHeader(r *http.Request) http.Header {
	from, fromOrthanc := r.Header, c.isFromOrthancClient(r)
	h := make(http.Header, len(from)+2) // with Authorization and X-Request-Id
	for name, values := range from {
		if !isHopLocalHeader(name) && !isOverrideHeader(name) && (fromOrthanc || !c.isIdentityHeader(name)) {
			h[name] = values
		}
	}
	dropConnectionHeaders(h, from)
	if _, given := h["User-Agent"]; !given {
		h["User-Agent"] = nil // or net/http names itself
	}
	return h
}

// isHopLocalHeader reports whether a header is about one connection (RFC 9110, 7.6.1), or for
// this proxy alone, or tells a browser how to treat all that listens on a host: the
// archive's is another one. No protocol is ever switched.
func isHopLocalHeader(name string) bool {
	switch name {
	case "Set-Cookie", "Set-Cookie2", "Clear-Site-Data", "Strict-Transport-Security", "Alt-Svc":
		return true // see cookies
	case "Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
		"Proxy-Authenticate", "Proxy-Authorization", "Authorization", "Expect", "Forwarded":
		return true
	}
	return false
}

// dropConnectionHeaders drops the headers that Connection names: they are about that one, too.
func dropConnectionHeaders(h, from http.Header) {
	for _, value := range from["Connection"] {
		for name := range strings.SplitSeq(value, ",") {
			h.Del(textproto.TrimString(name))
		}
	}
}

// isOverrideHeader reports whether some server or gateway takes a header's word for the
// request's path, host or method, over those that were checked here.
func isOverrideHeader(header string) bool {
	if header == "" || header[0]|0x20 != 'x' {
		return false
	}
	switch name := normalizeHeader(header); name {
	case "x-original-url", "x-original-uri", "x-original-path", "x-original-host",
		"x-rewrite-url", "x-override-url", "x-envoy-original-path",
		"x-http-method-override", "x-http-method", "x-method-override":
		return true
	default:
		return strings.HasPrefix(name, "x-forwarded-")
	}
}

// copyResponse hands an answer to the caller, with a buffer of pool's. An error says that it broke
// off after its header.
func copyResponse(w http.ResponseWriter, resp *http.Response, pool *bufferPool) error {
	h := w.Header()
	for name, values := range resp.Header {
		if !isHopLocalHeader(name) {
			h[name] = values
		}
	}
	dropConnectionHeaders(h, resp.Header)
	w.WriteHeader(resp.StatusCode)
	to := io.Writer(w)
	if resp.ContentLength < 0 {
		flusher := flushingWriter{w, http.NewResponseController(w)}
		if err := flusher.control.Flush(); err != nil { // the first byte may take the server a minute
			return err
		}
		to = flusher
	}
	buf := pool.Get()
	defer pool.Put(buf)
	from := io.Reader(resp.Body)
	if resp.ContentLength > bufferSize {
		from = batchingReader{from}
	}
	if _, err := io.CopyBuffer(to, from, buf); err != nil {
		return err
	}
	for name, values := range resp.Trailer { // which are there only now
		if !isHopLocalHeader(name) {
			h[http.TrailerPrefix+name] = values
		}
	}
	return nil
}

// batchingReader fills a buffer before it returns, while the server keeps up: TLS gives a record at a
// time, and a write to the caller costs as much for eight. A trickle is passed on as it comes,
// since callers give up on silence.
type batchingReader struct{ io.Reader }

// maxTLSRecordSize is the most that one holds (RFC 8446, 5.1).
const maxTLSRecordSize = 16 << 10

// Read implements io.Reader.
func (f batchingReader) Read(p []byte) (n int, err error) {
	for more := maxTLSRecordSize; n < len(p) && err == nil && more >= maxTLSRecordSize; {
		more, err = f.Reader.Read(p[n:])
		n += more
	}
	return n, err
}

// flushingWriter writes what a server sends piece by piece as it comes.
type flushingWriter struct {
	io.Writer
	control *http.ResponseController
}

// Write implements io.Writer.
func (p flushingWriter) Write(b []byte) (int, error) {
	n, err := p.Writer.Write(b)
	if err == nil {
		err = p.control.Flush()
	}
	return n, err
}

// interimRelay passes on the interim answers of a server (RFC 9110, 15.2), except for the one
// that this proxy itself asks for. http.Transport may still tell of one when the request
// is over.
type interimRelay struct {
	mu sync.Mutex
	to http.ResponseWriter // nil when it is, and where nothing is passed on
}

// newInterimRelay returns what passes on the interim answers to a caller that can be sent them.
// HTTP/1.0 has none. And to a caller that waits for a 100, net/http writes one when its
// upload is first read, which may be at the same time: it has no lock for that, and the
// two would come mixed up.
func newInterimRelay(w http.ResponseWriter, r *http.Request) *interimRelay {
	if !r.ProtoAtLeast(1, 1) || r.Header.Get("Expect") != "" {
		return &interimRelay{}
	}
	return &interimRelay{to: w}
}

func (i *interimRelay) relay(status int, header textproto.MIMEHeader) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.to == nil || status == http.StatusContinue {
		return nil
	}
	h := i.to.Header()
	maps.Copy(h, http.Header(header))
	maps.DeleteFunc(h, func(name string, _ []string) bool { return isHopLocalHeader(name) })
	i.to.WriteHeader(status)
	clear(h)
	return nil
}

func (i *interimRelay) stop() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.to = nil
}

// maxDiscardBytes is what is read of an answer nobody wants, to keep its connection:
// an error text, and cheaper than a new TLS handshake.
const maxDiscardBytes = 16 << 10

// discardResponse ends an answer that the caller does not get. One of unknown length is
// cut off, and so is one that takes its time: it could drip for ever.
func discardResponse(resp *http.Response) {
	if 0 <= resp.ContentLength && resp.ContentLength <= maxDiscardBytes {
		cutoff := time.AfterFunc(errorBodyTimeout, func() { resp.Body.Close() })
		defer cutoff.Stop()
		io.CopyN(io.Discard, resp.Body, maxDiscardBytes) //nolint:errcheck // only to keep the connection
	}
	resp.Body.Close()
}
