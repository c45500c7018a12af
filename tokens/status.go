package tokens

import (
	"context"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/tokens/provider"
)

// SourceStatus is what an operator may see of a source.
type SourceStatus struct {
	Name       string         `json:"name"`
	Key        string         `json:"key"` // first 8 hexadecimal digits of K; "" while that is not known
	HasToken   bool           `json:"has_cached_token"`
	Valid      bool           `json:"token_valid"`
	ExpiresIn  time.Duration  `json:"-"` // until the token is no longer handed out
	Life       time.Duration  `json:"-"` // from when it was asked for until then
	RefreshIn  time.Duration  `json:"-"` // until it is renewed; 0 when due
	Refreshing bool           `json:"refreshing"`
	Origin     backend.Origin `json:"source,omitempty"`
	Generation uint64         `json:"generation,omitempty"` // of the held token; a newer one of its key has a higher one
	Assumed    bool           `json:"lifetime_assumed"`     // the provider named no lifetime
	Accepted   bool           `json:"accepted"`             // the server has accepted the token
	Renewed    uint64         `json:"renewed"`              // tokens held so far, adopted ones included
	Fills      uint64         `json:"acquisitions"`         // times this process asked the provider with the present credential
	Asked      Asked          `json:"-"`                    // by its client, on all instances
	LastError  provider.Code  `json:"last_error,omitempty"`
	Cause      string         `json:"cause,omitempty"` // of LastError, with the provider's words
	Hint       string         `json:"hint,omitempty"`
	RetryAfter time.Duration  `json:"-"` // what LastError asked for when it came
}

// Status returns a snapshot.
func (s *Source) Status() SourceStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := SourceStatus{Name: s.name, Refreshing: s.refreshing.Load(), Renewed: s.renewed}
	if c := s.cred.Load(); c != nil {
		st.Key, st.Fills, st.Asked = shortKey(c.key), c.fills.Load(), c.requestUsage()
	}
	if s.lastErr != nil {
		st.LastError, st.Cause, st.Hint, st.RetryAfter = s.lastErr.Code, s.lastErr.Err.Error(), s.lastErr.Hint, s.lastErr.RetryAfter
	}
	if g := s.cached.Load(); g != nil {
		now := s.manager.now()
		st.HasToken, st.Valid = true, now < g.usableUntil
		st.ExpiresIn, st.RefreshIn = max(0, g.usableUntil-now), max(0, max(g.refreshAt, 0)-now)
		st.Life = g.usableUntil - g.requestedAt
		st.Origin, st.Assumed, st.Accepted = g.origin, g.assumed, g.acceptance.accepted.Load()
		st.Generation = g.stamp.Gen
	}
	return st
}

// Key returns K, which names the source's token throughout the fleet: "" while it is
// still being derived, after the start.
func (s *Source) Key() string {
	if c := s.cred.Load(); c != nil {
		return c.key
	}
	return ""
}

// operatorWant is what an operator asks for.
var operatorWant = backend.Want{Insists: true}

// Proven is Token for operators who want to know whether the credential works: a token that
// an earlier credential brought still serves, and says nothing about that.
func (s *Source) Proven(ctx context.Context) (Token, error) {
	c := s.manager.readyCredential(s)
	if g := s.currentToken(); g.belongsTo(c) {
		return Token{g}, nil
	}
	return s.awaitToken(ctx, operatorWant)
}

// Invalidate deletes the token now in service throughout the fleet and acquires
// another: what an operator asks for. Repeated reports that the provider granted
// the same bytes again: only it can end those.
func (s *Source) Invalidate(ctx context.Context) (t Token, repeated bool, err error) {
	ctx = requestid.Ensure(ctx)
	m, c := s.manager, s.manager.readyCredential(s)
	before, _ := m.backend.Get(ctx, c.key) // where this process has not asked yet
	if g := s.cached.Load(); g.belongsTo(c) && g.stamp.Newer(before.Stamp) {
		before.Stamp = g.stamp
	}
	if _, err := m.backend.Delete(ctx, c.key); err != nil {
		if ctx.Err() != nil {
			return Token{}, false, newError(s.name, err)
		}
		m.metrics.countCacheError("backend")
		m.log.Warn("token deleted on this instance only, others not reached", "server", s.name, "err", err)
	}
	// What cannot be shared holds here, as does what the backend has never held.
	m.applyChange(c.key, backend.Change{Floor: before.Gen})
	requestid.Log(ctx, m.log).Info("token deleted by hand", "event", "token_invalidated", "server", s.name, "key", shortKey(c.key))
	t, err = s.awaitToken(ctx, operatorWant)
	return t, err == nil && t.ID() == before.ID, err
}
