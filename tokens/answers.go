package tokens

import (
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
)

const (
	// ambiguousRejectionThreshold is how many refusals in a row that may be about the request make a
	// complaint about the token. A token that was never taken needs no more than one.
	ambiguousRejectionThreshold = 3
	// replacementWaitTimeout is how long what cannot be sent twice waits for a replacement under way
	// of a token that its server has refused: as long as a flight may take. With 3 s,
	// ten nodes lost 38 uploads where the provider took 5 s, with this 4 to 7.
	replacementWaitTimeout = backend.FlightBudget
	// fallbackWindow is for how long a server may refuse a new token before anybody complains: its
	// clock is a few seconds behind the provider's, or it fetches the signing keys late.
	fallbackWindow = 10 * time.Second
)

// acceptanceState is what a server has said of one token, and what is done about that. The
// source's mutex guards what is not atomic. Times are on the manager's clock.
type acceptanceState struct {
	accepted           atomic.Bool   // the server has taken it at least once
	rejections         atomic.Int32  // since the server last took it
	needsReplacement   atomic.Bool   // one of these was reason to complain, and nothing has replaced the token
	awaitsConfirmation atomic.Bool   // this token replaced one that the server refused; it has not been refused itself
	confirmedGen       atomic.Uint64 // the generation as which it ended the server's pace

	acceptedBefore bool // the server took a token right before the first refusal
	saw401         bool // at least one refusal was about the token for certain: a 401

	localRequests   int           // complaints of this process under way
	peerUntil       time.Duration // when another node's is no longer worth waiting for; 0: there is none
	replacementDone chan struct{} // closed when neither is under way; nil where nobody waits
	cooldownErr     *Error        // what the last complaint was told
	cooldownUntil   time.Duration // no other before

	previous      *grantedToken // the server took it until this token came, and is sent it while it refuses this one
	fallbackUntil time.Duration // until when; 0 before the first refusal
}

// blamesToken reports whether a refusal that may be about the request is reason enough to
// complain about the token.
func (a *acceptanceState) blamesToken() bool {
	return a.rejections.Load() >= ambiguousRejectionThreshold || !a.accepted.Load()
}

// remainingWait is for how long a replacement under way is worth waiting for.
func (a *acceptanceState) remainingWait(now time.Duration) time.Duration {
	if a.localRequests > 0 && a.needsReplacement.Load() {
		return replacementWaitTimeout
	}
	return max(0, a.peerUntil-now)
}

// releaseWaiters ends the wait for a replacement if none is under way.
func (a *acceptanceState) releaseWaiters(now time.Duration) {
	if a.replacementDone != nil && a.remainingWait(now) == 0 {
		close(a.replacementDone)
		a.replacementDone = nil
	}
}

// usableFallback returns what may be sent in place of the token, if anything.
func (a *acceptanceState) usableFallback(now time.Duration) *grantedToken {
	previous := a.previous
	if previous == nil || a.accepted.Load() || previous.acceptance.rejections.Load() > 0 || now >= previous.usableUntil || a.fallbackUntil > 0 && now >= a.fallbackUntil {
		return nil
	}
	return previous
}

// inheritFrom notes what the server takes as g comes: the held token or, if it never took that
// one, still the one before. What it refuses, or what is another client's, is never gone
// back to.
func (g *grantedToken) inheritFrom(held *grantedToken) {
	before := held.acceptance
	g.acceptance.awaitsConfirmation.Store(before.needsReplacement.Load() && before.saw401)
	switch {
	case !held.belongsTo(g.cred):
	case !before.accepted.Load():
		if previous := before.previous; previous != nil && previous.stamp.ID != g.stamp.ID {
			g.acceptance.previous = previous
		}
	case before.rejections.Load() == 0 && before.peerUntil == 0:
		g.acceptance.previous = held
	}
}

// setCachedLocked takes g into service, nil for no token, under mu. Nobody waits any more for
// what replaces the one before.
func (s *Source) setCachedLocked(g *grantedToken) {
	old := s.cached.Swap(g)
	if old == nil || g != nil && g.acceptance == old.acceptance {
		return
	}
	a := old.acceptance
	a.needsReplacement.Store(false)
	a.peerUntil, a.previous = 0, nil
	a.releaseWaiters(s.manager.now())
}

// markRejectedLocked notes, under mu, a refusal that is reason to complain. It reports whether the token
// has been replaced by now: then there is none.
func (s *Source) markRejectedLocked(rejected *grantedToken, ambiguous bool) (replaced bool) {
	a := rejected.acceptance
	a.awaitsConfirmation.Store(false)
	if s.cached.Load().isReplacementFor(rejected, s.manager.now()) {
		return true
	}
	if !a.needsReplacement.Swap(true) {
		a.acceptedBefore, a.saw401, a.cooldownUntil = s.lastAccepted, false, 0
		s.manager.log.Info("server refuses the token", "event", "token_refused", "server", s.name, "key", shortKey(rejected.cred.key))
	}
	a.saw401 = a.saw401 || !ambiguous
	s.lastAccepted = false
	return false
}

// markRejected notes a refusal that is not worth a complaint.
func (s *Source) markRejected(rejected *grantedToken, ambiguous bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.markRejectedLocked(rejected, ambiguous)
}

// Accepted notes that the server took a token. It is cheap enough to be called for every
// answer.
func (s *Source) Accepted(t Token) {
	if t.g == nil {
		return
	}
	a := t.g.acceptance
	if a.accepted.Load() && a.rejections.Load() == 0 && !a.needsReplacement.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !a.accepted.Swap(true) && t.g.cred.history.recordAccepted(t.g.stamp.ID) {
		t.g.cred.usage.AddTokenUsed()
	}
	s.lastAccepted = true
	a.rejections.Store(0)
	a.needsReplacement.Store(false)
	a.releaseWaiters(s.manager.now())
}

// fallbackToken returns what to send after the server has refused a token, nil if there is
// nothing to go back to. The first refusal begins the time in which that is done.
func (s *Source) fallbackToken(rejected *grantedToken) *grantedToken {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.manager.now()
	fallback := rejected.acceptance.usableFallback(now)
	if fallback != nil && rejected.acceptance.fallbackUntil == 0 {
		rejected.acceptance.fallbackUntil = now + fallbackWindow
		s.manager.log.Info("server does not take the new token yet, sending the one before", "server", s.name, "key", shortKey(rejected.cred.key))
	}
	return fallback
}

// tokenForNonReplayable returns what a request that can be sent once only is sent with: the token before g
// if the server has refused g a moment ago, else what there is after a wait for over, which
// is 0 where no replacement of g is under way.
func (s *Source) tokenForNonReplayable(g *grantedToken) (fallback *grantedToken, done <-chan struct{}, maxWait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := g.acceptance, s.manager.now()
	if a.fallbackUntil > 0 {
		fallback = a.usableFallback(now)
	}
	if maxWait = a.remainingWait(now); maxWait > 0 && a.replacementDone == nil {
		a.replacementDone = make(chan struct{})
	}
	return fallback, a.replacementDone, maxWait
}
