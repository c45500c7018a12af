package tokens

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/provider"
)

const (
	// refreshBudget bounds a refresh behind: its own flight, and those under way that
	// it joins before.
	refreshBudget = 3 * backend.FlightBudget
	// refreshPause follows a failed refresh that names no pause of its own.
	refreshPause = time.Second
)

// outage is what a failure means to the users of a server.
type outage int

const (
	noOutage    outage = iota
	refreshOnly        // the held token serves on
	refusedOnly        // it serves on for whoever takes it, and this server does not
	noToken            // requests to the server fail
)

// Source is a handle on the token of one server. It is safe for concurrent use
// and stays good when the credential is replaced.
type Source struct {
	near atomic.Pointer[grant] // first: the hot path touches it and base
	base time.Time

	manager *Manager
	name    string
	cred    atomic.Pointer[credential] // nil while its key is not known: see Manager.credentialOf
	derive  func()                     // makes cred, the first time; nil where it came with its key
	metrics serverMetrics

	changed    atomic.Bool // by an operator, and not asked for since: a pause may be over with that
	refreshing atomic.Bool
	quiet      atomic.Int64 // no refresh before, on the manager's clock

	mu      sync.Mutex // serialises writes of near, cred and answers, and guards the rest
	taken   bool       // the server's last answer about a token was no refusal
	last    *Error     // why the last Fill failed; nil since one succeeded
	outage  outage
	renewed uint64 // grants published
}

// newSource returns a source that has no metrics yet: whoever adds it to the manager's
// gives it them.
func newSource(m *Manager, name string) *Source {
	return &Source{base: m.base, manager: m, name: name}
}

// Name returns the server's name.
func (s *Source) Name() string { return s.name }

// Use is Token for a caller that is about to send it. It also counts hits. A fresh token
// costs one atomic load and one clock read.
func (s *Source) Use(ctx context.Context) (Token, error) {
	if g := s.near.Load(); g != nil && time.Since(s.base) < g.soft {
		s.metrics.hit()
		return Token{g}, nil
	}
	if g := s.current(); g != nil {
		s.metrics.hit()
		return Token{g}, nil
	}
	return s.await(ctx, backend.Want{})
}

// Token returns a token that may be sent now. Failures are *Error values.
func (s *Source) Token(ctx context.Context) (Token, error) {
	if g := s.current(); g != nil {
		return Token{g}, nil
	}
	return s.await(ctx, backend.Want{})
}

// Held returns the token that this process has, which may be past its end, and asks
// nobody for one. It is the zero Token where there is none.
func (s *Source) Held() Token { return Token{s.near.Load()} }

// current returns the token in service while that is valid, else nil, and renews it in the
// background when it is due.
func (s *Source) current() *grant {
	g, now := s.near.Load(), s.manager.now()
	if g == nil || now >= g.hard {
		return nil
	}
	if now >= g.soft {
		s.refreshBehind(g, now)
	}
	return g
}

// await has the caller wait for a new token.
func (s *Source) await(ctx context.Context, want backend.Want) (Token, error) {
	s.metrics.miss()
	ctx = requestid.Ensure(ctx)
	g, err := s.obtain(ctx, nil, want)
	switch {
	case err == nil:
		return Token{g}, nil
	case s.Held().Valid(): // of an earlier credential
		return Token{}, s.failed(ctx, err, refreshOnly)
	}
	return Token{}, s.failed(ctx, err, noToken)
}

// failed notes a failure and returns it as an *Error. It is logged when it
// makes things worse.
func (s *Source) failed(ctx context.Context, err error, meaning outage) *Error {
	e := failure(s.name, err)
	if errors.Is(err, context.Canceled) {
		return e // the caller left, or this process stops
	}
	s.mu.Lock()
	worse := meaning > s.outage
	s.outage, s.last = max(s.outage, meaning), e
	s.mu.Unlock()
	if !worse {
		return e
	}
	log := requestid.Log(ctx, s.manager.log)
	switch meaning {
	case refreshOnly:
		log.Warn("token refresh failed, current token still valid", e.attrs()...)
	case refusedOnly:
		log.Error("server refuses the token, cannot replace it", e.attrs()...)
	default:
		log.Error("no token", e.attrs()...)
	}
	return e
}

// refreshBehind starts one refresh of a token in its refresh window.
func (s *Source) refreshBehind(g *grant, now time.Duration) {
	if int64(now) < s.quiet.Load() || s.refreshing.Load() || !s.refreshing.CompareAndSwap(false, true) {
		return
	}
	started := s.manager.life.Go("token refresh", func(ctx context.Context) {
		defer s.refreshing.Store(false)
		s.refresh(ctx, g)
	})
	if !started {
		s.refreshing.Store(false)
	}
}

// refresh replaces g. A failure is quiet: g serves until its hard end. While the nodes
// cannot reach what they share, it waits as long as g can.
func (s *Source) refresh(ctx context.Context, g *grant) {
	ctx = requestid.Ensure(ctx)
	log := requestid.Log(ctx, s.manager.log)
	log.Debug("token refresh due", "server", s.name, "code", string(provider.CodeRefreshDue))
	err := backend.ErrAlone
	for errors.Is(err, backend.ErrAlone) {
		bounded, cancel := context.WithTimeout(ctx, refreshBudget)
		_, err = s.obtain(bounded, g, backend.Want{Patient: g.canWait(s.manager.now())})
		cancel()
		if errors.Is(err, backend.ErrAlone) && (!taskgroup.Sleep(ctx, refreshPause) || s.near.Load() != g) {
			return
		}
	}
	if err == nil || ctx.Err() != nil {
		return
	}
	e := s.failed(ctx, err, refreshOnly)
	s.quiet.Store(int64(s.manager.now() + max(e.RetryAfter, refreshPause)))
	s.manager.metrics.failed(s.name, provider.CodeRefresh)
	log.Debug("token refresh failed", "server", s.name, "code", string(provider.CodeRefresh),
		"serves_for", g.hard-s.manager.now())
}

// replace makes the source work with another credential.
func (s *Source) replace(c *credential) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, held := s.cred.Load(), s.near.Load()
	s.cred.Store(c)
	s.changed.Store(old != nil)
	s.quiet.Store(0)
	s.outage, s.last = noOutage, nil
	if held == nil {
		return
	}
	held.answers.former = nil
	switch {
	case old == nil, old.key == c.key:
	case old.identity == c.identity:
		// The same client, proved by another secret: its token is still good.
		s.put(held.with(math.MinInt64, held.hard))
	default:
		s.put(nil)
	}
}

// age makes the held token older.
func (s *Source) age(leap time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.near.Load(); g != nil {
		older := g.with(max(g.soft, 0)-leap, g.hard-leap)
		older.asked -= leap
		s.put(older)
		if f := g.answers.former; f != nil {
			g.answers.former = f.with(f.soft, f.hard-leap)
		}
	}
	s.quiet.Store(0)
}
