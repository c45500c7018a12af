package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"

	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/tokens"
)

// upstreamRequest is the state of one caller's request across all attempts to send it to the
// archive.
type upstreamRequest struct {
	up       *upstream
	req      *http.Request // the caller's request with the archive's URL; newAttempt replaces its header and body
	body     *replayBuffer // nil for a request without a body
	transfer *transfer

	attempts int           // made since the last wait for a busy archive
	secrets  []string      // tokens and configured header values, to be redacted from error responses
	nextBody io.ReadCloser // the body for the next attempt
	conn     net.Conn      // the connection of the current attempt; nil until it has one

	// respondedEarly says that the archive responded to the current attempt without asking for its
	// body.
	respondedEarly atomic.Bool

	retry    busyRetry
	overload *overloadWatch
	abort    context.CancelCauseFunc // nil if overload is nil; its cause is a *problem.Problem
}

// Repeatable implements tokens.Attempts.
func (x *upstreamRequest) Repeatable() bool {
	return x.body == nil || 0 <= x.req.ContentLength && x.req.ContentLength <= x.body.limit
}

// Rewind implements tokens.Attempts. It fails if more of the body has been sent than the replay
// buffer holds. Later uploads then use "Expect: 100-continue".
func (x *upstreamRequest) Rewind() (ok bool) {
	if x.body == nil {
		return true
	}
	if x.nextBody, ok = x.body.rewind(); !ok {
		x.up.quirks.needsExpect.Store(true)
	}
	return ok
}

// newAttempt builds the request for one attempt. Each attempt gets its own header map, because a
// goroutine of the previous attempt may still be reading the previous map.
func (x *upstreamRequest) newAttempt(token tokens.Token, body io.ReadCloser) *http.Request {
	own := *x.req
	req := &own
	req.Header = x.up.proxy.cfg.forwardedHeader(x.req)
	for name, value := range x.up.Headers {
		req.Header.Set(name, value)
	}
	x.up.cookies.addToRequest(req.Header, x.req.Header)
	if x.up.SendRequestID {
		req.Header.Set(requestid.Header, x.transfer.id.String())
	}
	req.Header.Set("Authorization", token.Header())
	x.attachBody(req, body)
	return req
}

// attachBody sets the body of an attempt. The body may be nil.
func (x *upstreamRequest) attachBody(req *http.Request, body io.ReadCloser) {
	req.Body, req.GetBody = nil, nil
	if body != nil {
		req.Body = body
		x.setExpectHeader(req)
		// If the archive has closed a reused connection, net/http resends the request on another
		// connection, but only if GetBody is set.
		req.GetBody = func() (io.ReadCloser, error) {
			again, ok := x.body.rewind()
			if !ok {
				return nil, errAttemptAbandoned
			}
			return again, nil
		}
	}
}
