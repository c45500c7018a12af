package tokens

import (
	"context"
	"errors"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// pacedFor is for how long at the most a paced complaint is not made again. It is
// repeated sooner than it can be carried out: something newer may be there by then
// of which this process has not heard.
const pacedFor = time.Second

// errPanicked is what callers get of a complaint that panicked. Its log entry says
// more.
var errPanicked = errors.New("complaint panicked")

// complain asks for what replaces a refused token, which stays in service
// meanwhile and where nothing does. A late complaint about a token that has been
// replaced gets the one that replaced it. It goes on without a caller that leaves:
// others may wait for its end. One that is made for a later request than the refused
// one waits a moment first, and is not made if the server takes the token meanwhile.
func (s *Source) complain(ctx context.Context, bad *grant, isDoubtful bool, wait time.Duration) (*grant, error) {
	by, err := s.beginComplaint(bad, isDoubtful)
	switch {
	case err != nil:
		return nil, err
	case by == nil:
		t, err := s.Token(ctx)
		return t.g, err
	}
	var g *grant
	caller, done := requestid.Ensure(ctx), make(chan struct{})
	started := s.manager.life.Go("complaint", func(ctx context.Context) {
		defer close(done)
		ctx, cancel := context.WithTimeout(requestid.Keep(ctx, caller), refreshBudget)
		defer cancel()
		err = errPanicked // unless it gets to its end
		defer func() { err = s.endComplaint(ctx, bad, err) }()
		g, err = s.replacement(ctx, bad, by, wait)
	})
	if !started {
		return nil, s.endComplaint(caller, bad, backend.ErrClosed)
	}
	select {
	case <-done:
		return g, err
	case <-ctx.Done():
		return nil, failure(s.name, ctx.Err())
	}
}

// beginComplaint notes a complaint, or says why one is of no use now. It is nil if the
// token has just been replaced.
func (s *Source) beginComplaint(bad *grant, isDoubtful bool) (*backend.Complaint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refuse(bad, isDoubtful) {
		return nil, nil
	}
	a, now := bad.answers, s.manager.now()
	if now < a.until {
		return nil, a.paced
	}
	a.asking++
	return &backend.Complaint{
		Server: bad.cred.tag, Accepted: a.trusted, Doubtful: isDoubtful, Due: now >= bad.soft, Confirmed: a.confirmed.Load() == bad.stamp.Gen,
	}, nil
}

// replacement makes a complaint, after a wait that is nobody's but its own.
func (s *Source) replacement(ctx context.Context, bad *grant, by *backend.Complaint, wait time.Duration) (*grant, error) {
	if wait > 0 && taskgroup.Sleep(ctx, wait) && !bad.answers.refused.Load() {
		return bad, nil // taken after all, or replaced
	}
	g, err := s.obtain(ctx, bad, backend.Want{Refused: by})
	if err == nil && g.stamp.ID == bad.stamp.ID {
		err = &backend.Paced{By: *by, Left: refreshPause} // the same bytes, acquired without the backend
	}
	return g, err
}

// endComplaint notes what came of a complaint and gives an error its code. A
// backend that the provider has refused answers at once, so nothing is noted of
// that.
func (s *Source) endComplaint(ctx context.Context, bad *grant, err error) error {
	var e *Error
	switch {
	case err == nil:
	case errors.As(err, new(*backend.Paced)):
		e = failure(s.name, err)
		s.manager.metrics.failed(s.name, e.Code)
	default:
		e = s.failed(ctx, err, refusedOnly)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := bad.answers, s.manager.now()
	a.asking--
	a.letGo(now)
	if e == nil {
		return nil
	}
	if errors.Is(e, ErrPaced) {
		a.paced, a.until = e, now+min(e.RetryAfter, pacedFor)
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
	t.g.answers.replaces.Store(false)
	s.endPace(ctx, t.g)
}

// endPace lets the server's next complaint about g pass.
func (s *Source) endPace(ctx context.Context, g *grant) {
	g.answers.confirmed.Store(g.stamp.Gen) // said again by that complaint, should this be lost
	if err := s.manager.backend.Confirm(ctx, g.cred.key, g.stamp, g.cred.tag); err != nil {
		s.manager.log.Debug("confirmation not shared", "server", s.name, "err", err)
	}
}
