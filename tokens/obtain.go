package tokens

import (
	"cmp"
	"context"
	"errors"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
)

// maxUnusableEntries is how many entries that cannot be used are asked to be replaced
// before this process acquires for itself.
const maxUnusableEntries = 2

// obtainToken asks the backend for a token in place of old until it gets an entry that this
// process can use. One that it cannot use is named as stale, so that it is replaced. After
// maxUnusableEntries of them the process works as with the backend memory: whoever seals entries of
// this key does it in a way that this process cannot open.
func (s *Source) obtainToken(ctx context.Context, old *grantedToken, want backend.Want) (*grantedToken, error) {
	m, c := s.manager, s.manager.readyCredential(s)
	want.Insists = s.configChanged.Swap(false) || want.Insists
	if old.belongsTo(c) {
		want.Stale = old.stamp
	} else {
		want.Refused = nil // that was a token of another credential
	}
	for n := range maxUnusableEntries {
		e, err := m.backend.Fill(ctx, c.key, want, c.fill)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			err = c.stillWaitingError()
		}
		if err != nil {
			if isBackendFailure(ctx, err) {
				m.metrics.countCacheError("backend")
			}
			return nil, err
		}
		g, err := s.adoptEntry(c, e, n > 0)
		if err == nil {
			return g, nil
		}
		m.metrics.countCacheError(cmp.Or(unusableReasons[err], "foreign"))
		requestid.Log(ctx, m.log).Warn("cached token unusable, requesting another", "server", s.name, "source", string(e.From), "cause", err)
		want = backend.Want{Stale: e.Stamp} // no server has refused that one
	}
	e, err := m.localFlights.Answer(ctx, m.localStore, c.key, want, func(ctx context.Context) (backend.Entry, error) {
		return m.localStore.AcquireAlone(ctx, c.key, want, c.fill)
	})
	if err != nil {
		return nil, err
	}
	return s.adoptEntry(c, e, true)
}

// unusableReasons names for metrics why an entry cannot be served by this process.
var unusableReasons = map[error]string{errReplayed: "replayed", errDeleted: "deleted", errExpiredOnArrival: "expired"}

// isBackendFailure reports whether an error of the backend's is neither the provider's nor the
// caller's.
func isBackendFailure(ctx context.Context, err error) bool {
	_, refused := errors.AsType[*backend.Refusal](err)
	_, inCooldown := errors.AsType[*backend.Paced](err)
	return !refused && !inCooldown && !errors.Is(err, backend.ErrAlone) && ctx.Err() == nil
}

// adoptEntry opens an entry and takes it into service. An entry that is not newer than the held
// one gives way to it.
func (s *Source) adoptEntry(c *activeCredential, e backend.Entry, allowOld bool) (*grantedToken, error) {
	// All but one of those who waited for an entry need no lock.
	if held := s.cached.Load(); held.makesRedundant(c, e, s.manager.now()) {
		return held, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.cached.Load()
	if held.makesRedundant(c, e, s.manager.now()) {
		return held, nil
	}
	g, err := c.tokenFromEntry(e, allowOld)
	if err != nil {
		return nil, err
	}
	if s.cred.Load() != c {
		return g, nil // replaced meanwhile: good for this caller, not for the next
	}
	switch {
	case held == nil:
	case held.belongsTo(c) && held.stamp.ID == g.stamp.ID: // the same bytes: the server's answers to them stand
		g.acceptance, g.requestedAt = held.acceptance, min(held.requestedAt, g.requestedAt)
		g.acceptance.peerUntil = 0
		g.acceptance.releaseWaiters(s.manager.now())
	default:
		g.inheritFrom(held)
		if held.acceptance.needsReplacement.Load() {
			s.manager.log.Info("refused token replaced", "server", s.name, "key", shortKey(c.key))
		}
	}
	s.setCachedLocked(g)
	s.renewed++
	s.manager.metrics.countAdopted(s.name, e.From)
	s.noRefreshUntil.Store(0)
	if s.outage != noOutage {
		s.outage, s.lastErr = noOutage, nil
		s.manager.log.Info("token available again", "server", s.name)
	}
	return g, nil
}

// applyChange takes in what the backend has come to know. What this process cannot use it would
// not use when asked for it either, so that is counted there.
func (s *Source) applyChange(c *activeCredential, change backend.Change) {
	if !change.Entry.IsZero() {
		_, _ = s.adoptEntry(c, change.Entry, false)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.cached.Load()
	if !g.belongsTo(c) {
		return
	}
	if g.stamp.Gen <= change.Floor {
		s.setCachedLocked(nil)
		return
	}
	a, now, replacing := g.acceptance, s.manager.now(), change.Replacing
	if a.previous != nil && a.previous.stamp.Gen <= change.Floor {
		a.previous = nil
	}
	if change.Refused {
		a.peerUntil = 0
		a.releaseWaiters(now)
	}
	// Gossip says everything several times: only the first begins the wait.
	if replacing.Refused != nil && replacing.Refused.Server == c.serverID && replacing.Stale.ID == g.stamp.ID && now >= a.peerUntil {
		a.peerUntil = now + replacementWaitTimeout
	}
}
