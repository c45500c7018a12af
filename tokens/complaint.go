package tokens

import (
	"context"
	"errors"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// maxCooldownCacheTime is for how long at the most a paced complaint is not made again. It is
// repeated sooner than it can be carried out: something newer may be there by then
// of which this process has not heard.
const maxCooldownCacheTime = time.Second

// errPanicked is what callers get of a complaint that panicked. Its log entry says
// more.
var errPanicked = errors.New("complaint panicked")

// requestReplacement asks for what replaces a refused token, which stays in service
// meanwhile and where nothing does. A late complaint about a token that has been
// replaced gets the one that replaced it. It goes on without a caller that leaves:
// others may wait for its end. One that is made for a later request than the refused
// one waits a moment first, and is not made if the server takes the token meanwhile.
func (s *Source) requestReplacement(ctx context.Context, rejected *grantedToken, ambiguous bool, delay time.Duration) (*grantedToken, error) {
	report, err := s.beginReplacement(rejected, ambiguous)
	switch {
	case err != nil:
		return nil, err
	case report == nil:
		t, err := s.Token(ctx)
		return t.g, err
	}
	var g *grantedToken
	caller, done := requestid.Ensure(ctx), make(chan struct{})
	started := s.manager.tasks.Go("complaint", func(ctx context.Context) {
		defer close(done)
		ctx, cancel := context.WithTimeout(requestid.Keep(ctx, caller), refreshTimeout)
		defer cancel()
		err = errPanicked // unless it gets to its end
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

// beginReplacement notes a complaint, or says why one is of no use now. It is nil if the
// token has just been replaced.
func (s *Source) beginReplacement(rejected *grantedToken, ambiguous bool) (*backend.Complaint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.markRejectedLocked(rejected, ambiguous) {
		return nil, nil
	}
	a, now := rejected.acceptance, s.manager.now()
	if now < a.cooldownUntil {
		return nil, a.cooldownErr
	}
	a.localRequests++
	return &backend.Complaint{
		Server: rejected.cred.serverID, Accepted: a.acceptedBefore, Doubtful: ambiguous, Due: now >= rejected.refreshAt, Confirmed: a.confirmedGen.Load() == rejected.stamp.Gen,
	}, nil
}

// obtainReplacement makes a complaint, after a wait that is nobody's but its own.
func (s *Source) obtainReplacement(ctx context.Context, rejected *grantedToken, report *backend.Complaint, delay time.Duration) (*grantedToken, error) {
	if delay > 0 && taskgroup.Sleep(ctx, delay) && !rejected.acceptance.needsReplacement.Load() {
		return rejected, nil // taken after all, or replaced
	}
	g, err := s.obtainToken(ctx, rejected, backend.Want{Refused: report})
	if err == nil && g.stamp.ID == rejected.stamp.ID {
		err = &backend.Paced{By: *report, Left: refreshRetryDelay} // the same bytes, acquired without the backend
	}
	return g, err
}

// endReplacement notes what came of a complaint and gives an error its code. A
// backend that the provider has refused answers at once, so nothing is noted of
// that.
func (s *Source) endReplacement(ctx context.Context, rejected *grantedToken, err error) error {
	var e *Error
	switch {
	case err == nil:
	case errors.As(err, new(*backend.Paced)):
		e = newError(s.name, err)
		s.manager.metrics.countFailure(s.name, e.Code)
	default:
		e = s.recordFailure(ctx, err, tokenRejected)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := rejected.acceptance, s.manager.now()
	a.localRequests--
	a.releaseWaiters(now)
	if e == nil {
		return nil
	}
	if errors.Is(e, ErrPaced) {
		a.cooldownErr, a.cooldownUntil = e, now+min(e.RetryAfter, maxCooldownCacheTime)
	}
	return e
}

// Confirm notes that the server took a token after it had refused the one before.
// Replacing that one was right, so the next complaint need not wait.
func (s *Source) Confirm(ctx context.Context, t Token) {
	if t.g == nil {
		return
	}
	s.Accepted(t)
	t.g.acceptance.awaitsConfirmation.Store(false)
	s.resetCooldown(ctx, t.g)
}

// resetCooldown lets the server's next complaint about g pass.
func (s *Source) resetCooldown(ctx context.Context, g *grantedToken) {
	g.acceptance.confirmedGen.Store(g.stamp.Gen) // said again by that complaint, should this be lost
	if err := s.manager.backend.Confirm(ctx, g.cred.key, g.stamp, g.cred.serverID); err != nil {
		s.manager.log.Debug("confirmation not shared", "server", s.name, "err", err)
	}
}
