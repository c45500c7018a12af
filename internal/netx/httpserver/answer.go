package httpserver

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
)

// upload is a request's body that remembers whether it was read to its end.
type upload struct {
	io.ReadCloser
	done atomic.Bool
}

// Read implements io.Reader.
func (u *upload) Read(p []byte) (int, error) {
	n, err := u.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		u.done.Store(true)
	}
	return n, err
}

// answer is the http.ResponseWriter of one request.
type answer struct {
	http.ResponseWriter
	conn   *conn   // nil where another server serves the handler
	body   *upload // nil without one
	duplex bool    // the handler reads on while it answers
	begun  bool
}

// begin is called before the header goes out.
//
// net/http would read what is left of a small body before it sends the header,
// and again afterwards, for as long as the caller takes: so the connection is
// not kept, and is cut where that takes too long after finish. A stranger's is
// not kept either, and nobody's once the server drains.
func (a *answer) begin() {
	if a.begun {
		return
	}
	a.begun = true
	kept := a.conn == nil || a.conn.book.keeps(a.conn)
	if !kept || a.unread() && !a.duplex {
		a.Header().Set("Connection", "close")
	}
}

func (a *answer) unread() bool { return a.body != nil && !a.body.done.Load() }

// finish is called when the handler has returned, or panicked.
func (a *answer) finish() {
	a.begin()
	if a.conn == nil {
		return
	}
	a.conn.spare.Store(a.conn.book.now())
	if a.unread() {
		a.conn.cutWithin(lingerTimeout)
	}
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	if status >= http.StatusOK { // 1xx may come first
		a.begin()
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write implements io.Writer.
func (a *answer) Write(p []byte) (int, error) {
	a.begin()
	return a.ResponseWriter.Write(p)
}

// FlushError serves http.ResponseController.
func (a *answer) FlushError() error {
	a.begin()
	return http.NewResponseController(a.ResponseWriter).Flush()
}

// EnableFullDuplex serves http.ResponseController.
func (a *answer) EnableFullDuplex() error {
	a.duplex = true
	return http.NewResponseController(a.ResponseWriter).EnableFullDuplex()
}

// Unwrap serves http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }
