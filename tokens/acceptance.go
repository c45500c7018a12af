package tokens

import (
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
)

const (
	// ambiguousRejectionThreshold is the number of consecutive ambiguous rejections, such as a 403,
	// after which the token is replaced. One is enough if the server has never accepted the token.
	ambiguousRejectionThreshold = 3
	// replacementWaitTimeout is how long a request that cannot be replayed waits for the pending
	// replacement of a rejected token. It equals the time that a caller waits for a flight (the
	// backend's singleflight call). With ten nodes and a provider that needed 5 s, a timeout of 3 s
	// lost 38 uploads, and this one lost 4 to 7.
	replacementWaitTimeout = backend.FlightBudget
	// fallbackWindow is how long a server may reject a new token before a replacement is requested.
	// The server's clock may be a few seconds behind the provider's, or it may fetch the signing
	// keys late.
	fallbackWindow = 10 * time.Second
)

// acceptanceState records how a server has responded to one token, and what this process is doing
// about a rejection. Source.mu guards the fields that are not atomic. Times are on the manager's
// clock.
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

// blamesToken reports whether an ambiguous rejection, which may be caused by the request, is reason
// enough to replace the token.
func (a *acceptanceState) blamesToken() bool {
	return a.rejections.Load() >= ambiguousRejectionThreshold || !a.accepted.Load()
}

// remainingWait returns how much longer a pending replacement is worth waiting for, or 0 if none is
// pending.
func (a *acceptanceState) remainingWait(now time.Duration) time.Duration {
	if a.localRequests > 0 && a.needsReplacement.Load() {
		return replacementWaitTimeout
	}
	return max(0, a.peerUntil-now)
}

// releaseWaiters wakes the requests that wait for a replacement, unless one is still pending.
func (a *acceptanceState) releaseWaiters(now time.Duration) {
	if a.replacementDone != nil && a.remainingWait(now) == 0 {
		close(a.replacementDone)
		a.replacementDone = nil
	}
}

// usableFallback returns the previous token if it may be sent in place of this one, and nil
// otherwise.
func (a *acceptanceState) usableFallback(now time.Duration) *grantedToken {
	previous := a.previous
	if previous == nil || a.accepted.Load() || previous.acceptance.rejections.Load() > 0 || now >= previous.usableUntil || a.fallbackUntil > 0 && now >= a.fallbackUntil {
		return nil
	}
	return previous
}

// inheritFrom initializes the acceptance state of g from the cached token that g replaces. The
// fallback for g is the cached token or, if the server never accepted that token, its own fallback.
// A token that the server rejects, or that belongs to another credential, never becomes a fallback.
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

// setCachedLocked makes g the cached token, or empties the cache if g is nil. It wakes the requests
// that wait for the old token's replacement. The caller holds s.mu.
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

// markRejectedLocked records a rejection that justifies replacing the token. If the token has
// already been replaced, it sets no mark and reports true. The caller holds s.mu.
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

// markRejected records a rejection without requesting a replacement.
func (s *Source) markRejected(rejected *grantedToken, ambiguous bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.markRejectedLocked(rejected, ambiguous)
}

// Accepted records that the server accepted a token. It is cheap enough to be called for every
// response. Exchange and Transport call it themselves.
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

// fallbackToken returns the previous token, to be sent after the server has rejected a new one. It
// returns nil if there is no usable previous token. The first rejection starts the fallbackWindow.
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

// tokenForNonReplayable decides how to send a request that cannot be replayed. If the server has
// recently rejected g, fallback is the previous token. Otherwise the caller waits until done is
// closed, for at most maxWait, and then uses the cached token. maxWait is 0 if no replacement of g
// is pending.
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
