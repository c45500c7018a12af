package proxy

import (
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// expectContinueTimeout is how long an upload waits for its server to say that it wants it.
	expectContinueTimeout = 300 * time.Millisecond
	// skipExpectPeriod is for how long a server that has let one wait is not asked again. That is
	// short, as a guard that first asks the provider about a new token does so too.
	skipExpectPeriod = 10 * time.Minute
)

// upstreamQuirks is what is known of how a server treats requests. It outlives a changed
// configuration of the way to it.
type upstreamQuirks struct {
	needsExpect     atomic.Bool  // it has refused an upload in a way that asking first would have spared
	skipExpectUntil atomic.Int64 // until then it is not asked: Unix time in ns

	uploads, queries busyState
}

func newUpstreamQuirks(log *slog.Logger) *upstreamQuirks {
	return &upstreamQuirks{uploads: busyState{log: log}, queries: busyState{log: log}}
}

func (quirks *upstreamQuirks) suspendExpect() {
	quirks.skipExpectUntil.Store(time.Now().Add(skipExpectPeriod).UnixNano())
}

// setExpectHeader lets the server say that it wants an upload before it gets a byte of it
// (RFC 9110, 10.1.1), where one that it refuses later could not be sent again. That
// takes a round trip. An upload of unknown length is small as a rule, so it takes it
// only where that has been missed.
func (x *upstreamRequest) setExpectHeader(req *http.Request) {
	quirks := x.up.quirks
	req.Header.Del("Expect")
	if (quirks.needsExpect.Load() || x.req.ContentLength > x.body.limit) && time.Now().UnixNano() > quirks.skipExpectUntil.Load() {
		req.Header.Set("Expect", "100-continue")
	}
}

// traceExpectResponse returns a request whose server's first word is heard, if it is asked first.
func (x *upstreamRequest) traceExpectResponse(req *http.Request) *http.Request {
	x.respondedEarly.Store(false)
	if !hasExpectHeader(req) {
		return req
	}
	return req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotFirstResponseByte: x.onFirstResponseByte,
		Got100Continue:       func() { x.respondedEarly.Store(false) },
	}))
}

func hasExpectHeader(req *http.Request) bool { return req.Header.Get("Expect") != "" }

// onFirstResponseByte notes whether the first word of a server that was asked came before the upload
// began.
func (x *upstreamRequest) onFirstResponseByte() {
	if x.body.attemptNotStarted() {
		x.respondedEarly.Store(true)
		x.up.quirks.skipExpectUntil.Store(0)
		return
	}
	x.up.quirks.suspendExpect()
}

// shouldRetryWithOtherExpect reports whether an upload is to be sent once more, because the server
// does not take the question, or wants it. A server that asks for a certificate by
// renegotiation has to keep what it was sent before, and takes no more than 128 KiB
// of that (Apache's SSLRenegBufferSize).
func (x *upstreamRequest) shouldRetryWithOtherExpect(req *http.Request, resp *http.Response) bool {
	quirks := x.up.quirks
	switch {
	case resp.StatusCode == http.StatusExpectationFailed && hasExpectHeader(req):
		quirks.suspendExpect()
		return true
	case resp.StatusCode == http.StatusRequestEntityTooLarge && req.Body != nil:
		return !quirks.needsExpect.Swap(true) && x.body.canRewind()
	}
	return false
}
