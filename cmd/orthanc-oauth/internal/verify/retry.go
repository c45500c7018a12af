package verify

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// maxOwnFailures is how often a query may fail while the archive answers another one. It is then the query's own fault.
const maxOwnFailures = 3

// maxRateLimitPauses add up to 91 s, which outlasts a quota per minute.
const maxRateLimitPauses = 7

// firstSuccessWait lets one of the first queries succeed, which run side by side with one that has failed.
const firstSuccessWait = time.Second

// retrier repeats the queries that an outage or a rate limit has made fail. It begins to do so once a query
// has succeeded, so that a wrong setting or an archive that is down at the start fails at once.
type retrier struct {
	send       func(context.Context, query) ([]match, error)
	retryAfter func(context.Context) time.Duration
	// onlyRateLimits lets an outage fail at once, and a rate limit after maxRateLimitPauses.
	onlyRateLimits bool

	// probe is the last query that has succeeded. It tells an outage from a query that always fails.
	probe     atomic.Pointer[query]
	hasWaited atomic.Bool
	// fastest is the shortest time of a query that has succeeded.
	fastest atomic.Int64

	// turn is held by the one query that is being repeated, and guards the fields below. The others wait for it,
	// because they would use up the archive's quota, or one of Orthanc's threads with each timeout.
	turn    chan struct{}
	backoff outage.Backoff
	stopErr error // It is set once the wait has been too long.
}

// do sends a query until it succeeds, fails for a reason of its own, or the outage is too long. isOptional says
// that the archive may not support such a query, and that the caller can do without it.
func (r *retrier) do(ctx context.Context, q query, isOptional bool) ([]match, error) {
	r.turn <- struct{}{}
	err := r.stopErr
	<-r.turn
	if err != nil {
		return nil, err
	}
	matches, err := r.send(ctx, q)
	if r.isWorthWaiting(err) && r.probe.Load() == nil {
		taskgroup.Sleep(ctx, firstSuccessWait)
	}
	if !r.isWorthWaiting(err) || r.probe.Load() == nil {
		return matches, err
	}
	hasWaitedForTurn := len(r.turn) > 0
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if r.stopErr != nil {
		return nil, r.stopErr
	}
	if hasWaitedForTurn { // The outage has probably ended.
		matches, err = r.send(ctx, q)
	}
	for ownFailures, pauses := 0, 0; r.isWorthWaiting(err); matches, err = r.send(ctx, q) {
		retryAfter := r.retryAfter(ctx)
		if retryAfter == 0 && r.isArchiveUp(ctx) {
			ownFailures++
			// The callers find out with such rejections which forms the archive supports.
			mayBeUnsupported := errors.Is(err, errRejected) && isOptional
			if ownFailures > maxOwnFailures || mayBeUnsupported {
				break
			}
		}
		if pauses++; r.onlyRateLimits && pauses > maxRateLimitPauses {
			r.stopErr = errRateLimit
			return nil, errRateLimit
		}
		r.hasWaited.Store(true)
		if err := r.backoff.Pause(ctx, err.Error(), retryAfter); err != nil {
			if errors.Is(err, outage.ErrTooLong) {
				r.stopErr = err
			}
			return nil, err
		}
	}
	if ctx.Err() == nil {
		r.backoff.Reset()
	}
	return matches, err
}

// noteSuccess must be called by send for a query that the archive has answered without an error.
func (r *retrier) noteSuccess(q query, took time.Duration) {
	r.probe.Store(&q)
	r.fastest.Store(min(int64(took), cmp.Or(r.fastest.Load(), int64(took)))) // A lost update only delays a better estimate.
}

func (r *retrier) isArchiveUp(ctx context.Context) bool {
	_, err := r.send(ctx, *r.probe.Load())
	return err == nil
}

// isWorthWaiting reports whether a query can succeed later. A gateway can also respond with a page of its own.
func (r *retrier) isWorthWaiting(err error) bool {
	if r.onlyRateLimits {
		return errors.Is(err, errRejected)
	}
	return errors.Is(err, errRejected) || errors.Is(err, errArchiveFailed) || errors.Is(err, errControlFailed) ||
		errors.Is(err, orthancrest.ErrTimeout) || errors.Is(err, orthanc.ErrMalformed)
}
