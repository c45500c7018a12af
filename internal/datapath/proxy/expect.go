package proxy

import (
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// expectContinueTimeout is how long an upload waits for "100 Continue" before it is sent
	// anyway.
	expectContinueTimeout = 300 * time.Millisecond
	// skipExpectPeriod is how long Expect is omitted after an archive has ignored it. The period is
	// short, because a gateway that first validates a new token with the identity provider also
	// misses the timeout.
	skipExpectPeriod = 10 * time.Minute
)

// upstreamQuirks holds the observed behaviour of an archive. It survives a reload
// unless the URL changes.
type upstreamQuirks struct {
	needsExpect     atomic.Bool  // the archive has refused an upload in a way that Expect would have made harmless
	skipExpectUntil atomic.Int64 // Unix time in ns; see skipExpectPeriod

	uploads, queries busyState
}

func newUpstreamQuirks(log *slog.Logger) *upstreamQuirks {
	return &upstreamQuirks{uploads: busyState{log: log}, queries: busyState{log: log}}
}

func (quirks *upstreamQuirks) suspendExpect() {
	quirks.skipExpectUntil.Store(time.Now().Add(skipExpectPeriod).UnixNano())
}

// setExpectHeader adds "Expect: 100-continue" (RFC 9110, 10.1.1) to an upload that is too large for
// the replay buffer, so that the archive can reject it before any of it is sent. This costs a round
// trip. Uploads of unknown length are usually small, so they get the header only once needsExpect
// is set.
func (u *upstreamRequest) setExpectHeader(req *http.Request) {
	quirks := u.up.quirks
	req.Header.Del("Expect")
	if (quirks.needsExpect.Load() || u.req.ContentLength > u.body.limit) && time.Now().UnixNano() > quirks.skipExpectUntil.Load() {
		req.Header.Set("Expect", "100-continue")
	}
}

// traceExpectResponse adds a trace that observes the archive's reaction to Expect, if req has that
// header.
func (u *upstreamRequest) traceExpectResponse(req *http.Request) *http.Request {
	u.respondedEarly.Store(false)
	if !hasExpectHeader(req) {
		return req
	}
	return req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotFirstResponseByte: u.onFirstResponseByte,
		Got100Continue:       func() { u.respondedEarly.Store(false) },
	}))
}

func hasExpectHeader(req *http.Request) bool { return req.Header.Get("Expect") != "" }

// onFirstResponseByte records whether the archive reacted to Expect before the upload began. If it
// did not, Expect is suspended.
func (u *upstreamRequest) onFirstResponseByte() {
	if u.body.attemptNotStarted() {
		u.respondedEarly.Store(true)
		u.up.quirks.skipExpectUntil.Store(0)
		return
	}
	u.up.quirks.suspendExpect()
}

// shouldRetryWithOtherExpect reports whether an upload should be resent with the Expect header
// removed or added. A 417 means that the archive does not support the header. A first 413 may mean
// that it needs the header: a server that requests a client certificate by renegotiation must
// buffer the body, and accepts at most 128 KiB (Apache's SSLRenegBufferSize).
func (u *upstreamRequest) shouldRetryWithOtherExpect(req *http.Request, resp *http.Response) bool {
	quirks := u.up.quirks
	switch {
	case resp.StatusCode == http.StatusExpectationFailed && hasExpectHeader(req):
		quirks.suspendExpect()
		return true
	case resp.StatusCode == http.StatusRequestEntityTooLarge && req.Body != nil:
		return !quirks.needsExpect.Swap(true) && u.body.canRewind()
	}
	return false
}
