package httpserver

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
)

// trackedBody is a request's body that remembers whether it was read to its end.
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

// responseWriter is the http.ResponseWriter of one request.
type responseWriter struct {
	http.ResponseWriter
	conn          *trackedConn // nil where another server serves the handler
	body          *trackedBody // nil without one
	duplex        bool         // the handler reads on while it answers
	headerStarted bool
}

// beforeHeader is called before the header goes out.
//
// net/http would read what is left of a small body before it sends the header,
// and again afterwards, for as long as the caller takes: so the connection is
// not kept, and is cut where that takes too long after finish. A stranger's is
// not kept either, and nobody's once the server drains.
func (w *responseWriter) beforeHeader() {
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

// finish is called when the handler has returned, or panicked.
func (w *responseWriter) finish() {
	w.beforeHeader()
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
	if status >= http.StatusOK { // 1xx may come first
		w.beforeHeader()
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements io.Writer.
func (w *responseWriter) Write(p []byte) (int, error) {
	w.beforeHeader()
	return w.ResponseWriter.Write(p)
}

// FlushError serves http.ResponseController.
func (w *responseWriter) FlushError() error {
	w.beforeHeader()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// EnableFullDuplex serves http.ResponseController.
func (w *responseWriter) EnableFullDuplex() error {
	w.duplex = true
	return http.NewResponseController(w.ResponseWriter).EnableFullDuplex()
}

// Unwrap serves http.ResponseController.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
