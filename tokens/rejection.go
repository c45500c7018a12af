package tokens

import (
	"context"
	"errors"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// maxCooldownCacheTime is the longest time for which a cooldown error is reused without contacting
// the backend. It is shorter than the cooldown itself, because the backend may by then hold a newer
// token that this process does not know about.
const maxCooldownCacheTime = time.Second

// errPanicked is returned to callers if a replacement request panicked. The log has the details.
var errPanicked = errors.New("internal error while replacing a rejected token; please report this bug, and include the panic from the log")

// requestReplacement reports a rejected token to the backend and returns its replacement. The
// rejected token stays in the cache in the meantime, and also if no replacement comes. If the token
// has already been replaced, the existing replacement is returned. The replacement request
// continues if the caller's context ends, because other requests may be waiting for it.
//
// A positive delay postpones the report, and the report is dropped if the server accepts the token
// during the delay. This is used if a very new token was rejected on a request that cannot be
// retried. The server may be about to accept that token, and if it does not, later requests still
// get a replacement.
func (s *Source) requestReplacement(ctx context.Context, rejected *grantedToken, ambiguous bool, delay time.Duration) (*grantedToken, error) {
	report, err := s.beginReplacement(rejected, ambiguous)
	switch {
	case err != nil:
		return nil, err
	case report == nil:
		t, err := s.ownToken(ctx)
		return t.g, err
	}
	var g *grantedToken
	caller, done := requestid.Ensure(ctx), make(chan struct{})
	started := s.manager.tasks.Go("replace rejected token", func(ctx context.Context) {
		defer close(done)
		ctx, cancel := context.WithTimeout(requestid.Inherit(ctx, caller), refreshTimeout)
		defer cancel()
		err = errPanicked // overwritten unless obtainReplacement panics
		defer func() { err = s.endReplacement(ctx, rejected, err) }()
		g, err = s.obtainReplacement(ctx, rejected, report, delay)
	})
	if !started {
		return nil, s.endReplacement(caller, rejected, backend.ErrClosed)
	}
	select {
	case <-done:
		return g, err
	case <-ctx.Done():
		return nil, newError(s.name, ctx.Err())
	}
}

// beginReplacement marks the token as rejected, counts a pending replacement request and returns
// the rejection report for the backend. It returns an error during a cooldown, and a nil report if
// the token has just been replaced.
func (s *Source) beginReplacement(rejected *grantedToken, ambiguous bool) (*backend.Rejection, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.markRejectedLocked(rejected, ambiguous) {
		return nil, nil
	}
	a, now := rejected.acceptance, s.manager.now()
	if now < a.cooldown.errUntil {
		return nil, a.cooldown.err
	}
	a.pending.localRequests++
	return &backend.Rejection{
		Server:    rejected.cred.serverID,
		Accepted:  a.mark.acceptedBefore,
		Ambiguous: ambiguous,
		Due:       now >= rejected.refreshAt,
		Confirmed: a.cooldown.confirmedGen.Load() == rejected.stamp.Gen,
	}, nil
}

// obtainReplacement waits for delay and then sends the rejection report to the backend. Other
// replacement requests for the same token are not held up by the delay.
func (s *Source) obtainReplacement(ctx context.Context, rejected *grantedToken, report *backend.Rejection, delay time.Duration) (*grantedToken, error) {
	if delay > 0 && taskgroup.Sleep(ctx, delay) && !rejected.acceptance.mark.active.Load() {
		return rejected, nil // the token was accepted or replaced during the delay
	}
	g, err := s.obtainToken(ctx, rejected, backend.Want{Rejection: report})
	if err == nil && g.stamp.ID == rejected.stamp.ID {
		err = &backend.CooldownError{By: *report, Left: refreshRetryDelay} // a local acquisition returned the same token
	}
	return g, err
}

// endReplacement records the result of a replacement request and converts a failure to an *Error.
// It caches a cooldown error for a short time. A refusal by the provider need not be cached,
// because the backend repeats it without delay during the backoff.
func (s *Source) endReplacement(ctx context.Context, rejected *grantedToken, err error) error {
	var e *Error
	switch {
	case err == nil:
	case errors.As(err, new(*backend.CooldownError)):
		e = newError(s.name, err)
		s.manager.metrics.countFailure(s.name, e.Code)
	default:
		e = s.recordFailure(ctx, err, tokenRejected)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := rejected.acceptance, s.manager.now()
	a.pending.localRequests--
	a.releaseWaiters(now)
	if e == nil {
		return nil
	}
	if errors.Is(e, ErrCooldown) {
		a.cooldown.err, a.cooldown.errUntil = e, now+min(e.RetryAfter, maxCooldownCacheTime)
	}
	return e
}

// confirmReplacement records that the server accepted a token after it had rejected the previous one. This
// shows that the replacement was justified, so the next replacement need not wait for the cooldown.
func (s *Source) confirmReplacement(ctx context.Context, t Token) {
	if t.g == nil {
		return
	}
	s.recordAcceptance(t)
	t.g.acceptance.cooldown.awaitsConfirmation.Store(false)
	s.resetCooldown(ctx, t.g)
}

// resetCooldown tells the backend that the server's next rejection of g need not wait for the
// replacement cooldown.
func (s *Source) resetCooldown(ctx context.Context, g *grantedToken) {
	g.acceptance.cooldown.confirmedGen.Store(g.stamp.Gen) // repeated in the next rejection report, in case this call is lost
	if err := s.manager.backend.Confirm(ctx, g.cred.key, g.stamp, g.cred.serverID); err != nil {
		s.manager.log.Debug("cannot tell the fleet that the archive accepted the token", "server", s.name, "err", err)
	}
}
