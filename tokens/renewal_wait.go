package tokens

import (
	"context"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// renewalWait is how long after the start of a renewal a request that cannot be replayed still
	// waits for it. A working provider responds within that time.
	renewalWait = 2 * time.Second
	// renewalWaitMargin is the time for which the old token must remain usable after the wait.
	renewalWaitMargin = 100 * time.Millisecond
	// renewalWaitShare is the inverse of the largest part of a request's remaining time that the wait
	// may use.
	renewalWaitShare = 10
)

// runningRenewal is the first attempt of a background refresh.
type runningRenewal struct {
	startedAt time.Duration   // on the manager's clock
	attempt   context.Context //nolint:containedctx // it only signals the end of the attempt
}

// awaitRenewal waits briefly if g is being renewed, and reports whether it has waited. The request of
// ctx cannot be replayed, and may be an upload that takes longer than g has left.
//
// The wait ends in time for the request to use g after all. During a backoff no renewal is running,
// so there is no wait.
func (s *Source) awaitRenewal(ctx context.Context, g *grantedToken) (hasWaited bool) {
	renewal, now := s.renewal.Load(), s.manager.now()
	if renewal == nil || now < g.refreshAt || renewal.attempt.Err() != nil {
		return false
	}
	wait := min(renewal.startedAt+renewalWait, g.usableUntil-renewalWaitMargin) - now
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/renewalWaitShare)
	}
	if wait <= 0 {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(renewal.attempt, cancel)()
	taskgroup.Sleep(ctx, wait)
	return true
}
