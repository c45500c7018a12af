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
	token    tokens.Token  // the token of the current attempt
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
func (u *upstreamRequest) Repeatable() bool {
	return u.body == nil || 0 <= u.req.ContentLength && u.req.ContentLength <= u.body.limit
}

// Rewind implements tokens.Attempts. It fails if more of the body has been sent than the replay
// buffer holds. Later uploads then use "Expect: 100-continue".
func (u *upstreamRequest) Rewind() (ok bool) {
	if u.body == nil {
		return true
	}
	if u.nextBody, ok = u.body.rewind(); !ok {
		u.up.quirks.needsExpect.Store(true)
	}
	return ok
}

// newAttempt builds the request for one attempt. Each attempt gets its own header map, because a
// goroutine of the previous attempt may still be reading the previous map.
func (u *upstreamRequest) newAttempt(token tokens.Token, body io.ReadCloser) *http.Request {
	own := *u.req
	req := &own
	req.Header = u.up.proxy.cfg.forwardedHeader(u.req)
	for name, value := range u.up.Headers {
		req.Header.Set(name, value)
	}
	u.up.cookies.addToRequest(req.Header, u.req.Header)
	if u.up.SendRequestID {
		req.Header.Set(requestid.Header, u.transfer.id.String())
	}
	req.Header.Set("Authorization", token.Header())
	u.attachBody(req, body)
	return req
}

// attachBody sets the body of an attempt. The body may be nil.
func (u *upstreamRequest) attachBody(req *http.Request, body io.ReadCloser) {
	req.Body, req.GetBody = nil, nil
	if body != nil {
		req.Body = body
		u.setExpectHeader(req)
		// If the archive has closed a reused connection, net/http resends the request on another
		// connection, but only if GetBody is set.
		req.GetBody = func() (io.ReadCloser, error) {
			again, ok := u.body.rewind()
			if !ok {
				return nil, errAttemptAbandoned
			}
			return again, nil
		}
	}
}
