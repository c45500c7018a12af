package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/tokens"
)

// send sends a caller's request with a token, and again with a newer one where the remote
// refuses it. What the caller must not see (3xx, 401, 403, 407) is an error. Early gets the
// interim answers.
func (u *upstream) send(ctx context.Context, r *http.Request, t *transfer, early *interim) (*http.Response, error) {
	u.renew()
	x := &exchange{up: u, xfer: t, secret: u.secrets(), overload: newOverloadWatch(u.proxy.waits)}
	x.retry.state = u.busyStateFor(t.operation)
	if x.overload != nil {
		ctx, x.abort = context.WithCancelCause(ctx) // The caller's context ends it otherwise.
	}
	eye := &httptrace.ClientTrace{GotConn: x.gotConn, Got1xxResponse: early.pass}
	x.req = r.WithContext(httptrace.WithClientTrace(ctx, eye))
	x.req.URL, x.req.Host, x.req.Close = t.target, u.URL.Host, false
	// A caller's trailers end here. net/http adds to them while the body is read, which an
	// earlier attempt may still be doing; and some servers take them for headers.
	x.req.Trailer = nil
	x.xfer.endpoint = "dicomweb"
	if r.ContentLength != 0 && r.Body != nil {
		if t.operation == opStore {
			t.parts = partsOf(r.Header.Get("Content-Type"))
		}
		x.body = u.proxy.newTee(r.Body, x.xfer)
		x.xfer.upload = x.body
	}
	x.xfer.dog.kick() // only now: it looks at the upload
	resp, err := x.run(ctx)
	if err != nil {
		return nil, x.explain(err)
	}
	x.xfer.dog.off()
	resp.Body = &watched{ReadCloser: resp.Body, xfer: x.xfer, ctx: ctx}
	stow := x.body != nil && t.operation == opStore
	if stow || resp.StatusCode >= http.StatusBadRequest {
		t.remark = remarkIn(resp.Header)
	}
	if stow {
		var begun []byte
		if x.retry.mayBeStored {
			begun = countDuplicatesAsStored(resp)
			t.remark.hear(begun)
		}
		if t.said = verdictIn(resp.Header.Get("Content-Encoding")); t.said != nil {
			t.said.hear(begun)
		}
	}
	return resp, nil
}

// watched is a response body. Only waiting for the remote counts: a caller that
// reads slowly has all the time it wants.
type watched struct {
	io.ReadCloser
	xfer *transfer
	ctx  context.Context //nolint:containedctx // of the request, whose end explains an error
}

// Read implements io.Reader.
func (b *watched) Read(p []byte) (int, error) {
	b.xfer.dog.kick()
	n, err := b.ReadCloser.Read(p)
	b.xfer.dog.off()
	b.xfer.received(n)
	b.xfer.remark.hear(p[:n])
	if b.xfer.said != nil {
		b.xfer.said.hear(p[:n])
	}
	if err != nil && !errors.Is(err, io.EOF) {
		b.xfer.cut = b.xfer.answerFailure(b.ctx, err) // it ended too early
	}
	return n, err
}

func (x *exchange) run(ctx context.Context) (*http.Response, error) {
	resp, out, err := x.sendUntilNotBusy(ctx)
	switch {
	case err != nil && x.sent == 0:
		return nil, tokenFailure(ctx, x.up.Name, err)
	case err != nil:
		if x.sent > 1 {
			x.xfer.replay("failed")
		}
		return nil, err
	case out.Refused:
		f := x.refused(ctx, resp, out)
		if x.up.Source.EndsEarly() {
			f.Do = append([]string{tokens.HintEndsEarly}, f.Advice()...)
		}
		return nil, f
	case out.Replays > 0:
		x.xfer.replay("accepted")
	}
	return x.deliver(resp)
}

// sendUntilNotBusy repeats the request while a busy archive refuses it. Each round gets its token
// after the wait, because an earlier token may have expired or been replaced by then.
func (x *exchange) sendUntilNotBusy(ctx context.Context) (*http.Response, tokens.Outcome, error) {
	defer x.endRetries(false)
	defer x.overload.stop()
	x.holdBackIfUnrepeatable(ctx)
	x.Rewind() // No attempt has consumed the body yet.
	for replays := 0; ; {
		x.sent, x.xfer.remote = 0, 0
		x.watchTokenWait()
		resp, out, err := x.up.Source.Exchange(x.req, x)
		replays += out.Replays
		if err != nil || !x.retryIfBusy(ctx, resp) {
			out.Replays = replays
			return resp, out, err
		}
	}
}

// refused ends an answer that refuses the token and could not be helped, and
// explains it. The request gets the cause where that is the identity provider's.
func (x *exchange) refused(ctx context.Context, resp *http.Response, out tokens.Outcome) *problem.Trouble {
	f := x.refusal(resp)
	switch {
	case out.Replays > 0:
		x.xfer.replay("refused")
	case errors.Is(out.Cause, tokens.ErrUnrepeatable):
		x.xfer.replay("impossible")
		f.Passing = true
		f.Message += "; the upload was too far along to be sent again, the next one uses another token"
	case errors.Is(out.Cause, tokens.ErrPaced), errors.Is(out.Cause, tokens.ErrAccepted):
		x.xfer.replay("kept")
	case out.Cause != nil:
		return tokenFailure(ctx, x.up.Name, out.Cause)
	}
	return f
}

// Send implements tokens.Attempts.
func (x *exchange) Send(token tokens.Token) (*http.Response, error) {
	defer x.watchTokenWait()
	x.sent++
	x.secret = append(x.secret, token.Reveal())
	return x.sendBody(token, x.next)
}

// sendBody sends one attempt and follows redirects where that can be done.
func (x *exchange) sendBody(token tokens.Token, body io.ReadCloser) (*http.Response, error) {
	req := x.attempt(token, body)
	for hop := 1; ; hop++ {
		x.conn = nil
		x.watchResponseWait()
		resp, err := x.up.Transport.RoundTrip(x.listening(req))
		if err != nil {
			return nil, alertOf(x.conn, err)
		}
		if x.otherwise(req, resp) && x.Rewind() {
			discard(resp)
			return x.sendBody(token, x.next)
		}
		x.xfer.remote = resp.StatusCode
		if !isRedirect(resp.StatusCode) || x.leadsAway(req, resp) {
			return resp, nil
		}
		next, err := x.redirected(req, resp, hop)
		discard(resp)
		if err != nil {
			return nil, err
		}
		req = next
	}
}

// deliver hands a final answer to the caller, or the error that stands for it.
func (x *exchange) deliver(resp *http.Response) (*http.Response, error) {
	instances, known := x.xfer.instances()
	switch status := resp.StatusCode; {
	case status == http.StatusProxyAuthRequired:
		return nil, x.refusal(resp)
	case known && instances == 0:
		discard(resp)
		f := problem.Own(http.StatusBadRequest, problem.CodeRequest, "the upload holds no instance, so the archive has stored nothing", hintEmpty)
		f.Result = "rejected"
		return nil, f
	case status < http.StatusContinue:
		discard(resp)
		return nil, &problem.Trouble{Code: problem.CodeConnection, Half: problem.Archive, Message: fmt.Sprintf("the DICOMweb server answered with %03d, which is no status of HTTP", status), Result: "remote_error"}
	case status == http.StatusSwitchingProtocols:
		discard(resp)
		return nil, &problem.Trouble{Code: problem.CodeConnection, Half: problem.Archive, Message: "the DICOMweb server switched protocols unasked", Remote: status, Result: "remote_error"}
	}
	return resp, nil
}

// hintEmpty is about orthanc-dicomweb 1.7: a job that failed, and is resubmitted, goes on
// after its last instance. Archives answer 200 to that, and Orthanc calls it a success.
const hintEmpty = "send the study again instead of retrying Orthanc's job: a job that is retried sends nothing"

// explain tells a broken upload of the caller's from a broken Remote: the
// transport reports both in the same way.
func (x *exchange) explain(err error) *problem.Trouble {
	ctx := x.req.Context()
	if aborted, ok := errors.AsType[*problem.Trouble](context.Cause(ctx)); ok {
		return aborted
	}
	if x.body != nil && cancelled(ctx) == nil {
		if broken := x.body.failed(); broken != nil {
			f := problem.ClientGone(broken)
			f.Message = "the client stopped in the middle of its upload"
			f.Status = http.StatusBadRequest
			return f
		}
	}
	return x.xfer.answerFailure(ctx, err)
}
