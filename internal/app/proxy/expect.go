package proxy

import (
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// expectWait is how long an upload waits for its server to say that it wants it.
	expectWait = 300 * time.Millisecond
	// deafFor is for how long a server that has let one wait is not asked again. That is
	// short, as a guard that first asks the provider about a new token does so too.
	deafFor = 10 * time.Minute
)

// manners is what is known of how a server treats requests. It outlives a changed
// configuration of the way to it.
type manners struct {
	ask  atomic.Bool  // it has refused an upload in a way that asking first would have spared
	deaf atomic.Int64 // until then it is not asked: Unix time in ns

	uploads, queries busyState
}

func newManners(log *slog.Logger) *manners {
	return &manners{uploads: busyState{log: log}, queries: busyState{log: log}}
}

func (m *manners) deafen() { m.deaf.Store(time.Now().Add(deafFor).UnixNano()) }

// askFirst lets the server say that it wants an upload before it gets a byte of it
// (RFC 9110, 10.1.1), where one that it refuses later could not be sent again. That
// takes a round trip. An upload of unknown length is small as a rule, so it takes it
// only where that has been missed.
func (x *exchange) askFirst(req *http.Request) {
	m := x.up.manners
	req.Header.Del("Expect")
	if (m.ask.Load() || x.req.ContentLength > x.body.limit) && time.Now().UnixNano() > m.deaf.Load() {
		req.Header.Set("Expect", "100-continue")
	}
}

// listening returns a request whose server's first word is heard, if it is asked first.
func (x *exchange) listening(req *http.Request) *http.Request {
	x.answeredEarly.Store(false)
	if !asked(req) {
		return req
	}
	return req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotFirstResponseByte: x.heard,
		Got100Continue:       func() { x.answeredEarly.Store(false) },
	}))
}

func asked(req *http.Request) bool { return req.Header.Get("Expect") != "" }

// heard notes whether the first word of a server that was asked came before the upload
// began.
func (x *exchange) heard() {
	if x.body.waiting() {
		x.answeredEarly.Store(true)
		x.up.manners.deaf.Store(0)
		return
	}
	x.up.manners.deafen()
}

// otherwise reports whether an upload is to be sent once more, because the server
// does not take the question, or wants it. A server that asks for a certificate by
// renegotiation has to keep what it was sent before, and takes no more than 128 KiB
// of that (Apache's SSLRenegBufferSize).
func (x *exchange) otherwise(req *http.Request, resp *http.Response) bool {
	m := x.up.manners
	switch {
	case resp.StatusCode == http.StatusExpectationFailed && asked(req):
		m.deafen()
		return true
	case resp.StatusCode == http.StatusRequestEntityTooLarge && req.Body != nil:
		return !m.ask.Swap(true) && x.body.whole()
	}
	return false
}
