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

// exchange is one request of a caller's and its attempts at the remote.
type exchange struct {
	up   *upstream
	req  *http.Request // the caller's, as it goes to the server but for its header; its body belongs to tee
	body *tee          // nil for a request without a body
	xfer *transfer

	sent   int           // attempts since the last wait for a busy archive
	secret []string      // sent so far, tokens and configured headers: to be cut out of what comes back
	next   io.ReadCloser // body of the next attempt
	conn   net.Conn      // of the attempt under way; nil before there is one

	// answeredEarly says that the archive answered the current attempt without asking for its body.
	answeredEarly atomic.Bool

	retry    busyRetry
	overload *overloadWatch
	abort    context.CancelCauseFunc // nil if overload is nil; its cause is a *trouble.Trouble
}

// Repeatable implements tokens.Attempts.
func (x *exchange) Repeatable() bool {
	return x.body == nil || 0 <= x.req.ContentLength && x.req.ContentLength <= x.body.limit
}

// Rewind implements tokens.Attempts: a body that has been consumed too far is not
// sent again.
func (x *exchange) Rewind() (ok bool) {
	if x.body == nil {
		return true
	}
	if x.next, ok = x.body.rewind(); !ok {
		x.up.manners.ask.Store(true)
	}
	return ok
}

// attempt returns the request as it is sent with a token. Its header is its own: what is
// left of the attempt before may still be reading that one's.
func (x *exchange) attempt(token tokens.Token, body io.ReadCloser) *http.Request {
	own := *x.req
	req := &own
	req.Header = x.up.proxy.cfg.onward(x.req)
	for name, value := range x.up.Headers {
		req.Header.Set(name, value)
	}
	x.up.cookies.outward(req.Header, x.req.Header)
	if x.up.SendRequestID {
		req.Header.Set(requestid.Header, x.xfer.id.String())
	}
	req.Header.Set("Authorization", token.Header())
	x.carry(req, body)
	return req
}

// carry gives a request the body of an attempt.
func (x *exchange) carry(req *http.Request, body io.ReadCloser) {
	req.Body, req.GetBody = nil, nil
	if body != nil {
		req.Body = body
		x.askFirst(req)
		// A kept connection that the server closed meanwhile: net/http then sends
		// the request on another one, if it can have the body again.
		req.GetBody = func() (io.ReadCloser, error) {
			again, ok := x.body.rewind()
			if !ok {
				return nil, errDetached
			}
			return again, nil
		}
	}
}
