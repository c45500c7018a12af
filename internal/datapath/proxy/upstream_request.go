package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// send sends a caller's request to the archive with a token, and retries with another token if the
// archive rejects it. Responses that the caller must not see (3xx, 401, 403, 407) are returned as
// errors. Interim (1xx) responses go to interim.
func (u *upstream) send(ctx context.Context, r *http.Request, t *transfer, interim *interimRelay) (*http.Response, error) {
	u.recycleConnections()
	x := &upstreamRequest{up: u, transfer: t, overload: newOverloadWatch(u.proxy.waits)}
	x.retry.state = u.busyStateFor(t.operation)
	if x.overload != nil {
		ctx, x.abort = context.WithCancelCause(ctx) // The caller's context ends it otherwise.
	}
	trace := &httptrace.ClientTrace{GotConn: x.gotConn, Got1xxResponse: interim.relay}
	x.req = r.WithContext(httptrace.WithClientTrace(ctx, trace))
	x.req.URL, x.req.Host, x.req.Close = t.target, u.URL.Host, false
	// The caller's trailers are dropped. net/http modifies them while the body is read, which an
	// earlier attempt may still be doing, and some servers treat them as headers.
	x.req.Trailer = nil
	x.transfer.endpoint = "dicomweb"
	if r.ContentLength != 0 && r.Body != nil {
		if t.operation == dicomweb.OpStore {
			t.instanceCounter = dicomweb.NewInstanceCounter(r.Header.Get("Content-Type"))
		}
		x.body = u.proxy.newReplayBuffer(r.Body, x.transfer)
		x.transfer.upload = x.body
	}
	x.transfer.watchdog.start() // Start it only now, because its callback reads t.upload.
	resp, err := x.run(ctx)
	if err != nil {
		return nil, x.explainSendError(err)
	}
	x.transfer.watchdog.stop()
	resp.Body = &watchedBody{ReadCloser: resp.Body, transfer: x.transfer, ctx: ctx}
	isUpload := x.body != nil && t.operation == dicomweb.OpStore
	if isUpload || resp.StatusCode >= http.StatusBadRequest {
		t.errorText = transfers.NewErrorText(resp.Header)
	}
	if isUpload {
		var prefix []byte
		if x.retry.mayBeStored || t.job != nil && t.job.MayBeStored {
			var onOriginalItem func(dicomweb.StoreItem)
			if t.job != nil {
				onOriginalItem = t.job.recordDuplicate
			}
			prefix = dicomweb.CountDuplicatesAsStored(resp, onOriginalItem) // Its reads have fed t.errorText.
		}
		if t.storeResult = dicomweb.NewStoreResult(resp.Header.Get("Content-Encoding")); t.storeResult != nil {
			t.storeResult.OnItem = t.recordStoreItem
			t.storeResult.Feed(prefix)
		}
	}
	return resp, nil
}

// watchedBody wraps the archive's response body to count and inspect its bytes. The idle watchdog
// runs only during a read from the archive, so a caller that reads slowly is never timed out.
type watchedBody struct {
	io.ReadCloser
	transfer *transfer
	ctx      context.Context //nolint:containedctx // its cancellation cause explains a read error
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	b.transfer.watchdog.reset()
	n, err := b.ReadCloser.Read(p)
	b.transfer.watchdog.stop()
	b.transfer.countReceived(n)
	b.transfer.errorText.Feed(p[:n])
	if b.transfer.storeResult != nil {
		b.transfer.storeResult.Feed(p[:n])
	}
	if err != nil && !errors.Is(err, io.EOF) {
		b.transfer.bodyFailure = b.transfer.incompleteResponseProblem(b.ctx, err) // The body was cut off.
	}
	return n, err
}

// run sends the request with all its retries, counts the result of a replay, and returns the final
// response.
func (u *upstreamRequest) run(ctx context.Context) (*http.Response, error) {
	resp, out, err := u.sendUntilNotBusy(ctx)
	switch {
	case err != nil && u.attempts == 0:
		return nil, tokenProblem(ctx, u.up.Name, err)
	case err != nil:
		if u.attempts > 1 {
			u.transfer.countReplay("failed")
		}
		return nil, err
	case out.Refused:
		f := u.explainOutcome(ctx, u.rejectionProblem(resp), out)
		if u.up.Source.EndsEarly() {
			f.FirstHint = hint.EndsEarly
		}
		return nil, f
	case out.InvalidToken:
		u.transfer.invalidToken = true
		u.transfer.failure = u.invalidTokenProblem(ctx, resp, out)
	case out.Replays > 0:
		u.transfer.countReplay("accepted")
	}
	return u.checkFinalResponse(resp)
}

// sendUntilNotBusy repeats the request while a busy archive refuses it. Each round gets its token
// after the wait, because an earlier token may have expired or been replaced by then.
func (u *upstreamRequest) sendUntilNotBusy(ctx context.Context) (*http.Response, tokens.Outcome, error) {
	defer u.endRetries(false)
	defer u.overload.stop()
	u.holdBackIfUnrepeatable(ctx)
	u.Rewind() // No attempt has consumed the body yet.
	for replays := 0; ; {
		u.attempts, u.transfer.remoteStatus = 0, 0
		u.watchTokenWait()
		beganAt := time.Now()
		resp, out, err := u.up.Source.Exchange(u.req, u)
		replays += out.Replays
		switch {
		case err != nil, out.Refused:
		case resp.StatusCode == http.StatusForbidden: // The only 403 that is no rejection is a used-up quota.
			resp.StatusCode = http.StatusTooManyRequests
			u.transfer.remoteStatus = resp.StatusCode
		case resp.StatusCode/100 == 2 && u.retry.state != nil:
			u.retry.state.endPause(beganAt)
		}
		if err != nil || !u.retryIfBusy(ctx, resp) {
			out.Replays = replays
			return resp, out, err
		}
	}
}

// invalidTokenProblem explains a 400 or 500 with the error code invalid_token, for the logs and the
// status. The caller gets the response itself, so its body is left alone.
func (u *upstreamRequest) invalidTokenProblem(ctx context.Context, resp *http.Response, out tokens.Outcome) *problem.Problem {
	f := &problem.Problem{
		Code: problem.CodeCredentials, Side: problem.SideArchive, SafeSummary: "invalid_token", RemoteError: provider.Words{Code: "invalid_token"},
		Message: fmt.Sprintf("server %q responded with %d (%s)", u.up.Name, resp.StatusCode, http.StatusText(resp.StatusCode)),
		Status:  http.StatusBadGateway, RemoteStatus: resp.StatusCode, Result: problem.ResultRefused,
	}
	u.explainInvalidToken(f)
	return u.explainOutcome(ctx, f, out)
}

// explainOutcome counts what has become of a rejected request, and adds that to its problem f. If no
// other token could be obtained from the identity provider, it returns that problem instead.
func (u *upstreamRequest) explainOutcome(ctx context.Context, f *problem.Problem, out tokens.Outcome) *problem.Problem {
	switch {
	case out.Replays > 0:
		u.transfer.countReplay("refused")
	case errors.Is(out.Cause, tokens.ErrUnrepeatable):
		u.transfer.countReplay("impossible")
		if job := u.transfer.job; job != nil {
			job.tokenRejected = true
		}
		f.Transient = true
		if out.InvalidToken {
			f.Message += "; the request was not retried, and the next one will use another token"
		} else {
			f.Message += "; too much of the upload had been sent to retry it, and the next upload will use another token"
		}
	case errors.Is(out.Cause, tokens.ErrCooldown), errors.Is(out.Cause, tokens.ErrAccepted):
		u.transfer.countReplay("kept")
	case out.Cause != nil:
		return tokenProblem(ctx, u.up.Name, out.Cause)
	}
	return f
}

// Send implements tokens.Attempts.
func (u *upstreamRequest) Send(token tokens.Token) (*http.Response, error) {
	defer u.watchTokenWait()
	u.attempts++
	u.token = token
	u.transfer.credentials.addToken(token.Reveal())
	return u.sendAttempt(token, u.nextBody)
}

// sendAttempt sends the request with one token, and follows redirects if that is safe.
func (u *upstreamRequest) sendAttempt(token tokens.Token, body io.ReadCloser) (*http.Response, error) {
	req := u.newAttempt(token, body)
	for hop := 1; ; hop++ {
		if job := u.transfer.job; job != nil {
			job.abortIfCancelled() // The transport then sends nothing.
		}
		u.conn = nil
		u.transfer.connectedAt = time.Time{}
		u.watchResponseWait()
		resp, err := u.up.Transport.RoundTrip(u.traceExpectResponse(req))
		if err != nil {
			return nil, underlyingTLSError(u.conn, err)
		}
		if u.shouldRetryWithOtherExpect(req, resp) && u.Rewind() {
			discardResponse(resp)
			return u.sendAttempt(token, u.nextBody)
		}
		u.transfer.remoteStatus = resp.StatusCode
		u.transfer.respondedAt = time.Now()
		if !isRedirect(resp.StatusCode) || u.isForeignRedirect(req, resp) {
			return resp, nil
		}
		next, err := u.newRedirectRequest(req, resp, hop)
		discardResponse(resp)
		if err != nil {
			return nil, err
		}
		req = next
	}
}

// checkFinalResponse returns resp if it may be forwarded to the caller. Otherwise it closes resp
// and returns the error that replaces it.
func (u *upstreamRequest) checkFinalResponse(resp *http.Response) (*http.Response, error) {
	instances, known := u.transfer.instancesSent()
	switch status := resp.StatusCode; {
	case status == http.StatusProxyAuthRequired:
		return nil, u.rejectionProblem(resp)
	case known && instances == 0:
		discardResponse(resp)
		f := problem.CallerError(http.StatusBadRequest, problem.CodeRequest, "the upload contained no images, so the archive stored nothing", hintEmptyUpload)
		f.CauseKind = cause.EmptyUpload
		f.Result = problem.ResultRejected
		return nil, f
	case status < http.StatusContinue:
		discardResponse(resp)
		return nil, &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive, Message: fmt.Sprintf("the archive responded with %03d, which is not a valid HTTP status", status), Hints: []string{hintInvalidResponse}, Result: problem.ResultRemoteError}
	case status == http.StatusSwitchingProtocols:
		discardResponse(resp)
		return nil, &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive, Message: "the archive unexpectedly switched protocols (HTTP 101) instead of sending a DICOMweb response", Hints: []string{hintInvalidResponse}, RemoteStatus: status, Result: problem.ResultRemoteError}
	}
	return resp, nil
}

const hintInvalidResponse = "check that the server's Url is the address of a DICOMweb service; if it is, report the response to the archive's operator"

// hintEmptyUpload covers a bug in orthanc-dicomweb 1.7: a failed job that is resubmitted resumes
// after its last instance, and so sends none. Archives respond with 200, and Orthanc reports a
// success.
const hintEmptyUpload = "send the study again instead of resubmitting Orthanc's job, because a resubmitted job skips the images that it has already read; if a script resubmits failed jobs, remove it"

// explainSendError converts an error of run into a problem. It distinguishes a caller that broke
// off its upload from a failure of the archive, because the transport reports both in the same way.
func (u *upstreamRequest) explainSendError(err error) *problem.Problem {
	ctx := u.req.Context()
	if aborted, ok := errors.AsType[*problem.Problem](context.Cause(ctx)); ok {
		return aborted
	}
	if u.body != nil && ctx.Err() == nil {
		if readErr := u.body.sourceError(); readErr != nil {
			f := problem.ClientGone(readErr)
			f.Message = "the client stopped in the middle of its upload"
			f.Status = http.StatusBadRequest
			return f
		}
	}
	return u.transfer.incompleteResponseProblem(ctx, err)
}
