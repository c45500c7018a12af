package tokens

import (
	"context"
	"math"

	"orthanc-oauth/internal/util/requestid"
)

// Renew replaces the current token throughout the fleet before it is due. It is meant for
// operators. Unlike Invalidate it deletes nothing, so if the provider issues no token, every
// instance keeps using the current one. The result repeated is true if the provider issued the same
// token again. Errors are *Error values.
func (s *Source) Renew(ctx context.Context) (t Token, repeated bool, err error) {
	if s, err = s.successor(); err != nil {
		return Token{}, false, err
	}
	ctx = requestid.Ensure(ctx)
	c, err := s.manager.ensureCredentialReady(ctx, s)
	if err != nil {
		return Token{}, false, newError(s.name, err)
	}
	// Fetch the fleet's current token first. If this process had not cached it, obtainToken would
	// return it as if it were the renewed token.
	if e, err := s.manager.backend.Get(ctx, c.key); err == nil {
		_, _ = s.adoptEntry(c, e, false) // obtainToken replaces an unusable entry.
	}
	old := Token{s.cached.Load()}
	g, err := s.obtainToken(ctx, old.g, operatorWant)
	switch {
	case err == nil:
		return Token{g}, g.stamp.ID == old.ID() || g.repeated, nil
	case ctx.Err() != nil:
		return Token{}, false, newError(s.name, err)
	case !Token{s.cached.Load()}.Valid():
		return Token{}, false, s.recordFailure(ctx, err, noToken)
	}
	s.markDueForRenewal(old.g)
	return Token{}, false, s.recordFailure(ctx, err, refreshFailing)
}

// markDueForRenewal makes g due for renewal if it is still the cached token. Its next use then retries a
// failed renewal in the background. Otherwise Status would report a brief failure of the provider
// for the rest of the token's lifetime.
func (s *Source) markDueForRenewal(g *grantedToken) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g != nil && s.cached.Load() == g {
		s.setCachedLocked(g.withSchedule(math.MinInt64, g.usableUntil))
	}
}
