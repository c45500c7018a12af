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

// upstreamRequest is one request of a caller's and its attempts at the remote.
type upstreamRequest struct {
	up       *upstream
	req      *http.Request // the caller's, as it goes to the server but for its header; its body belongs to tee
	body     *replayBuffer // nil for a request without a body
	transfer *transfer

	attempts int           // attempts since the last wait for a busy archive
	secrets  []string      // sent so far, tokens and configured headers: to be cut out of what comes back
	nextBody io.ReadCloser // body of the next attempt
	conn     net.Conn      // of the attempt under way; nil before there is one

	// respondedEarly says that the archive answered the current attempt without asking for its body.
	respondedEarly atomic.Bool

	retry    busyRetry
	overload *overloadWatch
	abort    context.CancelCauseFunc // nil if overload is nil; its cause is a *trouble.Trouble
}

// Repeatable implements tokens.Attempts.
func (x *upstreamRequest) Repeatable() bool {
	return x.body == nil || 0 <= x.req.ContentLength && x.req.ContentLength <= x.body.limit
}

// Rewind implements tokens.Attempts: a body that has been consumed too far is not
// sent again.
func (x *upstreamRequest) Rewind() (ok bool) {
	if x.body == nil {
		return true
	}
	if x.nextBody, ok = x.body.rewind(); !ok {
		x.up.quirks.needsExpect.Store(true)
	}
	return ok
}

// newAttempt returns the request as it is sent with a token. Its header is its own: what is
// left of the attempt before may still be reading that one's.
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

// attachBody gives a request the body of an attempt.
func (x *upstreamRequest) attachBody(req *http.Request, body io.ReadCloser) {
	req.Body, req.GetBody = nil, nil
	if body != nil {
		req.Body = body
		x.setExpectHeader(req)
		// A kept connection that the server closed meanwhile: net/http then sends
		// the request on another one, if it can have the body again.
		req.GetBody = func() (io.ReadCloser, error) {
			again, ok := x.body.rewind()
			if !ok {
				return nil, errAttemptAbandoned
			}
			return again, nil
		}
	}
}
