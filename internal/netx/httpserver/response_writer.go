package httpserver

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
)

// trackedBody is a request body that records whether it was read to its end.
type trackedBody struct {
	io.ReadCloser
	done atomic.Bool
}

// Read implements io.Reader.
func (b *trackedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		b.done.Store(true)
	}
	return n, err
}

// responseWriter wraps the http.ResponseWriter of one request, to decide whether the connection is
// kept alive afterwards.
type responseWriter struct {
	http.ResponseWriter
	conn          *trackedConn // nil if the request did not arrive through this Server's listener
	body          *trackedBody // nil if the request has no body
	duplex        bool         // the handler keeps reading the body while it responds
	headerStarted bool
}

// decideKeepAlive runs before the response header is sent. It sets "Connection: close" if the
// connection is unauthenticated, if the server is draining, or if the request body is unread.
//
// The last condition is needed because, on a keep-alive connection, net/http reads the rest of a
// small body before it sends the header, and again afterwards. A slow client could make that take
// forever. With "Connection: close" the response is sent at once, and finish limits the time for
// the rest of the body.
func (w *responseWriter) decideKeepAlive() {
	if w.headerStarted {
		return
	}
	w.headerStarted = true
	keepAlive := w.conn == nil || w.conn.tracker.allowsKeepAlive(w.conn)
	if !keepAlive || w.hasUnreadBody() && !w.duplex {
		w.Header().Set("Connection", "close")
	}
}

func (w *responseWriter) hasUnreadBody() bool { return w.body != nil && !w.body.done.Load() }

// finish runs after the handler has returned or panicked. It limits the time for the rest of an
// unread body.
func (w *responseWriter) finish() {
	w.decideKeepAlive()
	if w.conn == nil {
		return
	}
	w.conn.evictableSince.Store(w.conn.tracker.elapsedNanos())
	if w.hasUnreadBody() {
		w.conn.abortAfter(lingerTimeout)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *responseWriter) WriteHeader(status int) {
	if status >= http.StatusOK { // 1xx responses may precede the final header
		w.decideKeepAlive()
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements io.Writer.
func (w *responseWriter) Write(p []byte) (int, error) {
	w.decideKeepAlive()
	return w.ResponseWriter.Write(p)
}

// FlushError is called by http.ResponseController.
func (w *responseWriter) FlushError() error {
	w.decideKeepAlive()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// EnableFullDuplex is called by http.ResponseController.
func (w *responseWriter) EnableFullDuplex() error {
	w.duplex = true
	return http.NewResponseController(w.ResponseWriter).EnableFullDuplex()
}

// Unwrap is called by http.ResponseController.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
