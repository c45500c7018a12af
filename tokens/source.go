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
	// refreshTimeout bounds a refresh behind: its own flight, and those under way that
	// it joins before.
	refreshTimeout = 3 * backend.FlightBudget
	// refreshRetryDelay follows a failed refresh that names no pause of its own.
	refreshRetryDelay = time.Second
)

// outageLevel is what a failure means to the users of a server.
type outageLevel int

const (
	noOutage       outageLevel = iota
	refreshFailing             // the held token serves on
	tokenRejected              // it serves on for whoever takes it, and this server does not
	noToken                    // requests to the server fail
)

// Source is a handle on the token of one server. It is safe for concurrent use
// and stays good when the credential is replaced.
type Source struct {
	cached atomic.Pointer[grantedToken] // first: the hot path touches it and base
	base   time.Time

	manager        *Manager
	name           string
	cred           atomic.Pointer[activeCredential] // nil while its key is not known: see Manager.testCredential
	deriveKeysOnce func()                           // makes cred, the first time; nil where it came with its key
	metrics        serverMetrics

	configChanged  atomic.Bool // by an operator, and not asked for since: a pause may be over with that
	refreshing     atomic.Bool
	noRefreshUntil atomic.Int64 // no refresh before, on the manager's clock

	mu           sync.Mutex // serialises writes of near, cred and answers, and guards the rest
	lastAccepted bool       // the server's last answer about a token was no refusal
	lastErr      *Error     // why the last Fill failed; nil since one succeeded
	outage       outageLevel
	renewed      uint64 // grants published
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
	if g := s.cached.Load(); g != nil && time.Since(s.base) < g.refreshAt {
		s.metrics.countHit()
		return Token{g}, nil
	}
	if g := s.currentToken(); g != nil {
		s.metrics.countHit()
		return Token{g}, nil
	}
	return s.awaitToken(ctx, backend.Want{})
}

// Token returns a token that may be sent now. Failures are *Error values.
func (s *Source) Token(ctx context.Context) (Token, error) {
	if g := s.currentToken(); g != nil {
		return Token{g}, nil
	}
	return s.awaitToken(ctx, backend.Want{})
}

// Held returns the token that this process has, which may be past its end, and asks
// nobody for one. It is the zero Token where there is none.
func (s *Source) Held() Token { return Token{s.cached.Load()} }

// currentToken returns the token in service while that is valid, else nil, and renews it in the
// background when it is due.
func (s *Source) currentToken() *grantedToken {
	g, now := s.cached.Load(), s.manager.now()
	if g == nil || now >= g.usableUntil {
		return nil
	}
	if now >= g.refreshAt {
		s.refreshInBackground(g, now)
	}
	return g
}

// awaitToken has the caller wait for a new token.
func (s *Source) awaitToken(ctx context.Context, want backend.Want) (Token, error) {
	s.metrics.countMiss()
	ctx = requestid.Ensure(ctx)
	g, err := s.obtainToken(ctx, nil, want)
	switch {
	case err == nil:
		return Token{g}, nil
	case s.Held().Valid(): // of an earlier credential
		return Token{}, s.recordFailure(ctx, err, refreshFailing)
	}
	return Token{}, s.recordFailure(ctx, err, noToken)
}

// recordFailure notes a failure and returns it as an *Error. It is logged when it
// makes things worse.
func (s *Source) recordFailure(ctx context.Context, err error, level outageLevel) *Error {
	e := newError(s.name, err)
	if errors.Is(err, context.Canceled) {
		return e // the caller left, or this process stops
	}
	s.mu.Lock()
	worse := level > s.outage
	s.outage, s.lastErr = max(s.outage, level), e
	s.mu.Unlock()
	if !worse {
		return e
	}
	log := requestid.Log(ctx, s.manager.log)
	switch level {
	case refreshFailing:
		log.Warn("token refresh failed, current token still valid", e.logAttrs()...)
	case tokenRejected:
		log.Error("server refuses the token, cannot replace it", e.logAttrs()...)
	default:
		log.Error("no token", e.logAttrs()...)
	}
	return e
}

// refreshInBackground starts one refresh of a token in its refresh window.
func (s *Source) refreshInBackground(g *grantedToken, now time.Duration) {
	if int64(now) < s.noRefreshUntil.Load() || s.refreshing.Load() || !s.refreshing.CompareAndSwap(false, true) {
		return
	}
	started := s.manager.tasks.Go("token refresh", func(ctx context.Context) {
		defer s.refreshing.Store(false)
		s.refreshToken(ctx, g)
	})
	if !started {
		s.refreshing.Store(false)
	}
}

// refreshToken replaces g. A failure is quiet: g serves until its hard end. While the nodes
// cannot reach what they share, it waits as long as g can.
func (s *Source) refreshToken(ctx context.Context, g *grantedToken) {
	ctx = requestid.Ensure(ctx)
	log := requestid.Log(ctx, s.manager.log)
	log.Debug("token refresh due", "server", s.name, "code", string(provider.CodeRefreshDue))
	err := backend.ErrAlone
	for errors.Is(err, backend.ErrAlone) {
		bounded, cancel := context.WithTimeout(ctx, refreshTimeout)
		_, err = s.obtainToken(bounded, g, backend.Want{Patient: g.canDelayRefresh(s.manager.now())})
		cancel()
		if errors.Is(err, backend.ErrAlone) && (!taskgroup.Sleep(ctx, refreshRetryDelay) || s.cached.Load() != g) {
			return
		}
	}
	if err == nil || ctx.Err() != nil {
		return
	}
	e := s.recordFailure(ctx, err, refreshFailing)
	s.noRefreshUntil.Store(int64(s.manager.now() + max(e.RetryAfter, refreshRetryDelay)))
	s.manager.metrics.countFailure(s.name, provider.CodeRefresh)
	log.Debug("token refresh failed", "server", s.name, "code", string(provider.CodeRefresh),
		"serves_for", g.usableUntil-s.manager.now())
}

// replaceCredential makes the source work with another credential.
func (s *Source) replaceCredential(c *activeCredential) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, held := s.cred.Load(), s.cached.Load()
	s.cred.Store(c)
	s.configChanged.Store(old != nil)
	s.noRefreshUntil.Store(0)
	s.outage, s.lastErr = noOutage, nil
	if held == nil {
		return
	}
	held.acceptance.previous = nil
	switch {
	case old == nil, old.key == c.key:
	case old.identity == c.identity:
		// The same client, proved by another secret: its token is still good.
		s.setCachedLocked(held.withSchedule(math.MinInt64, held.usableUntil))
	default:
		s.setCachedLocked(nil)
	}
}

// ageCachedToken makes the held token older.
func (s *Source) ageCachedToken(leap time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.cached.Load(); g != nil {
		older := g.withSchedule(max(g.refreshAt, 0)-leap, g.usableUntil-leap)
		older.requestedAt -= leap
		s.setCachedLocked(older)
		if previous := g.acceptance.previous; previous != nil {
			g.acceptance.previous = previous.withSchedule(previous.refreshAt, previous.usableUntil-leap)
		}
	}
	s.noRefreshUntil.Store(0)
}
