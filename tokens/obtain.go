package tokens

import (
	"cmp"
	"context"
	"errors"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
)

// maxReads is how many entries that cannot be used are asked to be replaced
// before this process acquires for itself.
const maxReads = 2

// obtain asks the backend for a token in place of old until it gets an entry that this
// process can use. One that it cannot use is named as stale, so that it is replaced. After
// maxReads of them the process works as with the backend memory: whoever seals entries of
// this key does it in a way that this process cannot open.
func (s *Source) obtain(ctx context.Context, old *grant, want backend.Want) (*grant, error) {
	m, c := s.manager, s.manager.credentialOf(s)
	want.Insists = s.changed.Swap(false) || want.Insists
	if old.of(c) {
		want.Stale = old.stamp
	} else {
		want.Refused = nil // that was a token of another credential
	}
	for n := range maxReads {
		e, err := m.backend.Fill(ctx, c.key, want, c.fill)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			err = c.late()
		}
		if err != nil {
			if isFault(ctx, err) {
				m.metrics.cacheError("backend")
			}
			return nil, err
		}
		g, err := s.adopt(c, e, n > 0)
		if err == nil {
			return g, nil
		}
		m.metrics.cacheError(cmp.Or(misfits[err], "foreign"))
		requestid.Log(ctx, m.log).Warn("cached token unusable, requesting another", "server", s.name, "source", string(e.From), "cause", err)
		want = backend.Want{Stale: e.Stamp} // no server has refused that one
	}
	e, err := m.flights.Answer(ctx, m.own, c.key, want, func(ctx context.Context) (backend.Entry, error) {
		return m.own.AcquireAlone(ctx, c.key, want, c.fill)
	})
	if err != nil {
		return nil, err
	}
	return s.adopt(c, e, true)
}

// misfits names for metrics why an entry cannot be served by this process.
var misfits = map[error]string{errReplayed: "replayed", errDeleted: "deleted", errDead: "expired"}

// isFault reports whether an error of the backend's is neither the provider's nor the
// caller's.
func isFault(ctx context.Context, err error) bool {
	_, refused := errors.AsType[*backend.Refusal](err)
	_, paced := errors.AsType[*backend.Paced](err)
	return !refused && !paced && !errors.Is(err, backend.ErrAlone) && ctx.Err() == nil
}

// adopt opens an entry and takes it into service. An entry that is not newer than the held
// one gives way to it.
func (s *Source) adopt(c *credential, e backend.Entry, again bool) (*grant, error) {
	// All but one of those who waited for an entry need no lock.
	if held := s.near.Load(); held.covers(c, e, s.manager.now()) {
		return held, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.near.Load()
	if held.covers(c, e, s.manager.now()) {
		return held, nil
	}
	g, err := c.read(e, again)
	if err != nil {
		return nil, err
	}
	if s.cred.Load() != c {
		return g, nil // replaced meanwhile: good for this caller, not for the next
	}
	switch {
	case held == nil:
	case held.of(c) && held.stamp.ID == g.stamp.ID: // the same bytes: the server's answers to them stand
		g.answers, g.asked = held.answers, min(held.asked, g.asked)
		g.answers.elsewhere = 0
		g.answers.letGo(s.manager.now())
	default:
		g.follow(held)
		if held.answers.refused.Load() {
			s.manager.log.Info("refused token replaced", "server", s.name, "key", fingerprint(c.key))
		}
	}
	s.put(g)
	s.renewed++
	s.manager.metrics.adopted(s.name, e.From)
	s.quiet.Store(0)
	if s.outage != noOutage {
		s.outage, s.last = noOutage, nil
		s.manager.log.Info("token available again", "server", s.name)
	}
	return g, nil
}

// learn takes in what the backend has come to know. What this process cannot use it would
// not use when asked for it either, so that is counted there.
func (s *Source) learn(c *credential, change backend.Change) {
	if !change.Entry.IsZero() {
		_, _ = s.adopt(c, change.Entry, false)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.near.Load()
	if !g.of(c) {
		return
	}
	if g.stamp.Gen <= change.Floor {
		s.put(nil)
		return
	}
	a, now, other := g.answers, s.manager.now(), change.Replacing
	if a.former != nil && a.former.stamp.Gen <= change.Floor {
		a.former = nil
	}
	if change.Refused {
		a.elsewhere = 0
		a.letGo(now)
	}
	// Gossip says everything several times: only the first begins the wait.
	if other.Refused != nil && other.Refused.Server == c.tag && other.Stale.ID == g.stamp.ID && now >= a.elsewhere {
		a.elsewhere = now + holdFor
	}
}
