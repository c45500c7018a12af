package proxy

import (
	"context"
	"net/http"
	"time"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// retrySpacing, multiplied by the number of refusals, is the least time between two attempts
	// of one transfer. Without it, a request that the archive always refuses would be repeated
	// after every success of another request.
	retrySpacing = 50 * time.Millisecond
	// timeoutMargin is reserved for the last attempt before the caller's own timeout, so that
	// the caller gets the archive's response instead of a timeout.
	timeoutMargin = time.Second
)

// busyRetry is the part of an upstreamRequest that deals with 429 and 503 responses.
type busyRetry struct {
	state       *busyState // nil for a request that must not be repeated
	slot        *waitSlot  // nil until the transfer waits for the first time
	deadline    time.Time  // when the transfer has waited long enough
	refusals    int
	retrying    bool // the transfer is counted in state.retrying
	mayBeStored bool // an earlier attempt may have stored the upload
}

// busyStateFor returns the state that governs an operation. It returns nil unless the archive may
// safely receive the request twice, because it changes nothing or stores the same instances.
func (u *upstream) busyStateFor(operation string) *busyState {
	switch operation {
	case dicomweb.OpStore:
		return &u.quirks.uploads
	case dicomweb.OpQuery, dicomweb.OpRetrieve:
		return &u.quirks.queries
	}
	return nil
}

// holdBackIfUnrepeatable delays the first attempt of an upload that a busy archive would read
// and then refuse, unless the whole upload fits into the replay buffer.
func (u *upstreamRequest) holdBackIfUnrepeatable(ctx context.Context) {
	if u.body == nil || u.transfer.operation != dicomweb.OpStore {
		return
	}
	outageAt, endangered := u.retry.state.endangersUploads()
	if !endangered || u.req.ContentLength <= u.body.limit && u.body.readAhead() {
		return
	}
	if deadline := u.waitDeadline(outageAt); time.Now().Before(deadline) && u.acquireWaitSlot(ctx) {
		u.waitForRetry(&queuedTransfer{heldBack: true}, 0, deadline)
	}
}

// retryIfBusy records a response in the archive's state. If the response is a refusal and the
// request can be repeated, retryIfBusy discards the response, waits, and returns true.
func (u *upstreamRequest) retryIfBusy(ctx context.Context, resp *http.Response) bool {
	r := &u.retry
	if resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode != http.StatusServiceUnavailable {
		u.endRetries(resp.StatusCode < http.StatusInternalServerError)
		return false
	}
	r.refusals++
	u.up.quirks.needsExpect.Store(true) // The archive can then refuse later uploads before they begin.
	if r.state == nil {
		return false
	}
	bodyUnread := u.respondedEarly.Load()
	requested := netutil.RetryAfter(resp.Header)
	outageAt, shouldLog := r.state.recordRefusal(busyRefusal{firstAttempt: r.refusals == 1, bodyUnread: bodyUnread, retryAfter: requested})
	if shouldLog {
		u.up.proxy.cfg.Log.Warn("archive is busy; transfers to it are retried automatically for up to a minute", "server", u.up.Name, "status", resp.StatusCode,
			"hint", "no action is needed unless this repeats; then lower ConcurrentJobs in Orthanc, or raise the archive's rate limit")
	}
	deadline := u.waitDeadline(outageAt)
	// A failed Rewind would cut the upload off, and with it the response that the caller needs.
	if time.Until(deadline) <= requested || u.body != nil && !u.body.canRewind() || !u.acquireWaitSlot(ctx) {
		return false
	}
	// A 429 says that the request was not processed. A 503 can come from a gateway that gave up
	// on an archive which then stored the upload.
	mayBeStored := resp.StatusCode == http.StatusServiceUnavailable && u.body != nil && !bodyUnread && u.body.fullySent()
	if !u.Rewind() {
		return false
	}
	r.mayBeStored = r.mayBeStored || mayBeStored
	if !r.retrying {
		r.retrying = true
		r.state.addRetrying(1)
	}
	discardResponse(resp)
	u.waitForRetry(&queuedTransfer{}, requested, deadline)
	return true
}

// waitDeadline returns the time of the transfer's last attempt.
func (u *upstreamRequest) waitDeadline(outageAt time.Time) time.Time {
	r := &u.retry
	if r.deadline.IsZero() {
		r.deadline = time.Now().Add(maxBusyWait)
		if job := u.transfer.job; job != nil && job.WillBeResent {
			r.deadline = time.Now().Add(shortBusyWait)
		}
		if until := u.transfer.callerDeadline; !until.IsZero() {
			r.deadline = earlierTime(r.deadline, until.Add(-timeoutMargin))
		}
	}
	return earlierTime(r.deadline, outageAt)
}

func earlierTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// acquireWaitSlot reports whether the host can afford to let this transfer wait.
func (u *upstreamRequest) acquireWaitSlot(ctx context.Context) bool {
	limiter := u.up.proxy.waits
	if limiter.hostOverloaded() {
		// If waiting resumed whenever a thread became free, Orthanc's backlog would never shrink.
		u.retry.state.beginOutage()
		return false
	}
	if u.retry.slot == nil {
		u.retry.slot = limiter.acquire(ctx, u.waitPriority())
	}
	return u.retry.slot != nil && u.retry.slot.ctx.Err() == nil
}

func (u *upstreamRequest) waitPriority() waitPriority {
	switch {
	case u.transfer.operation != dicomweb.OpStore:
		return forQuery
	case u.up.proxy.cfg.isFromOrthancClient(u.req):
		return forJobUpload
	}
	return forUpload
}

// waitForRetry sleeps for the time that the archive has requested, and then queues until it is
// released. It returns early at the deadline, or if the transfer loses its slot. The transfer then
// makes a last attempt, which gets the caller a current response from the archive. The upload of
// a job that is cancelled during the wait is aborted instead.
func (u *upstreamRequest) waitForRetry(w *queuedTransfer, requested time.Duration, deadline time.Time) {
	u.transfer.watchdog.stop()
	defer u.transfer.watchdog.reset()
	r := &u.retry
	u.overload.watch(overloadPollInterval, r.slot.revoke)
	defer u.overload.stop()
	ctx, cancel := context.WithDeadline(r.slot.ctx, deadline)
	defer cancel()
	if job := u.transfer.job; job != nil {
		defer context.AfterFunc(job.Wanted, cancel)()
		defer job.abortIfCancelled()
	}
	notBefore := time.Now().Add(time.Duration(r.refusals) * retrySpacing)
	if !taskgroup.Sleep(ctx, requested) {
		return
	}
	w.released = make(chan struct{})
	r.state.enqueue(w)
	defer r.state.dequeue(w)
	select {
	case <-w.released:
		taskgroup.Sleep(ctx, time.Until(notBefore))
	case <-ctx.Done():
	}
}

// endRetries frees the transfer's wait slot, and counts the transfer as delayed if it was refused.
// Accepted says whether the archive processed the last attempt.
func (u *upstreamRequest) endRetries(accepted bool) {
	r := &u.retry
	if accepted && r.state != nil {
		r.state.recordSuccess()
	}
	if r.retrying {
		r.retrying = false
		r.state.addRetrying(-1)
	}
	if r.slot != nil {
		u.up.proxy.waits.release(r.slot)
		r.slot = nil
	}
	if r.refusals == 0 {
		return
	}
	r.refusals = 0
	result := "refused"
	if accepted {
		result = "accepted"
	}
	u.transfer.metrics.delayed.WithLabelValues(u.up.Name, result).Inc()
}
