package proxy

import (
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/netx/netutil"
)

// forwardedHeader returns the caller's header fields that the archive may see. The value slices are
// shared with r and must not be modified.
func (c *Config) forwardedHeader(r *http.Request) http.Header {
	from, fromOrthanc := r.Header, c.isFromOrthancClient(r)
	h := make(http.Header, len(from)+2) // with room for Authorization and X-Request-Id
	for name, values := range from {
		if !isHopLocalHeader(name) && !isOverrideHeader(name) && (fromOrthanc || !c.isIdentityHeader(name)) {
			h[name] = values
		}
	}
	dropConnectionHeaders(h, from)
	if h.Get("User-Agent") == "" { // Orthanc sends none.
		h.Set("User-Agent", netutil.UserAgent)
	}
	return h
}

// isHopLocalHeader reports whether a header must not cross the proxy in either direction. That
// applies to hop-by-hop headers (RFC 9110, 7.6.1), to headers that are meant for this proxy, and to
// headers that a browser would apply to the proxy's whole host instead of the archive's. Upgrade is
// included, so the protocol is never switched.
func isHopLocalHeader(name string) bool {
	switch name {
	case "Set-Cookie", "Set-Cookie2", "Clear-Site-Data", "Strict-Transport-Security", "Alt-Svc":
		return true // For cookies, see cookieNamespace.
	case "Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
		"Proxy-Authenticate", "Proxy-Authorization", "Authorization", "Expect", "Forwarded", upload.BatchHeader:
		return true
	}
	return false
}

// dropConnectionHeaders removes from h the fields that the Connection header of from lists as
// hop-by-hop.
func dropConnectionHeaders(h, from http.Header) {
	for _, value := range from["Connection"] {
		for name := range strings.SplitSeq(value, ",") {
			h.Del(textproto.TrimString(name))
		}
	}
}

// isOverrideHeader reports whether some servers or gateways let this header override the path, host
// or method of a request, which would bypass the proxy's checks.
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

// copyResponse streams a response to the caller. An error means that the response was cut off after
// its header.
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
		if err := flusher.control.Flush(); err != nil { // The archive may need a minute for the first byte.
			return err
		}
		to = flusher
	}
	buf := pool.Get()
	defer pool.Put(buf)
	if _, err := io.CopyBuffer(to, resp.Body, buf); err != nil {
		return err
	}
	for name, values := range resp.Trailer { // Trailers are available only after the body.
		if !isHopLocalHeader(name) {
			h[http.TrailerPrefix+name] = values
		}
	}
	return nil
}

// flushingWriter flushes after each write, so that a streamed response reaches the caller without
// delay.
type flushingWriter struct {
	io.Writer
	control *http.ResponseController
}

// Write implements io.Writer.
func (w flushingWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	if err == nil {
		err = w.control.Flush()
	}
	return n, err
}

// interimRelay forwards the archive's interim responses (RFC 9110, 15.2), except for 100 Continue,
// which the proxy requests for itself. It needs a lock because http.Transport may report an interim
// response after the request has ended.
type interimRelay struct {
	mu sync.Mutex
	to http.ResponseWriter // nil after stop, or if the caller cannot receive interim responses
}

// newInterimRelay returns a relay for one request. The relay forwards nothing to an HTTP/1.0
// caller, which has no interim responses, or to a caller that sent Expect. For the latter, net/http
// writes a 100 without a lock when the body is first read, and a concurrent write would garble both
// responses.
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

// maxDiscardBytes is how much of an unwanted response is read so that its connection can be reused.
// It covers an error text, and costs less than a new TLS handshake.
const maxDiscardBytes = 16 << 10

// discardResponse closes a response that is not forwarded. It drains only a short body of known
// length, and only for errorBodyTimeout, because a body could trickle in forever.
func discardResponse(resp *http.Response) {
	if 0 <= resp.ContentLength && resp.ContentLength <= maxDiscardBytes {
		cutoff := time.AfterFunc(errorBodyTimeout, func() { resp.Body.Close() })
		defer cutoff.Stop()
		io.CopyN(io.Discard, resp.Body, maxDiscardBytes) //nolint:errcheck // only to keep the connection
	}
	resp.Body.Close()
}
