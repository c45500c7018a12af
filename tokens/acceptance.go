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
	// backend's singleflight call). In a test with ten nodes and a provider that needed 5 s, a
	// timeout of 3 s lost 38 uploads, whereas this timeout lost 4 to 7.
	replacementWaitTimeout = backend.FlightBudget
	// fallbackWindow is how long a server may reject a new token before a replacement is requested.
	// The server's clock may be a few seconds behind the provider's, or it may fetch the signing
	// keys late. If the rejection shows how far the server's clock is behind, that time is added.
	fallbackWindow = 10 * time.Second
	// strayRejectionWindow is how long a single rejection of a repeated token counts as a failure. It is
	// shorter than the minute after which the alerts fire, because on a quiet site no request would show
	// that the rejection was a stray one.
	strayRejectionWindow = 30 * time.Second
)

// acceptanceState records how a server has responded to one token, and what this process is doing
// about a rejection. Source.mu guards the fields that are not atomic. Times are on the manager's
// clock.
type acceptanceState struct {
	responses responseRecord
	mark      rejectionMark
	pending   pendingReplacement
	cooldown  cooldownState
	fallback  fallbackState
}

// responseRecord summarizes the server's responses to a token.
type responseRecord struct {
	accepted   atomic.Bool  // the server has accepted the token at least once
	rejections atomic.Int32 // number of rejections since the last acceptance
}

// shouldBlameToken reports whether an ambiguous rejection, which may be caused by the request, is reason
// enough to replace the token.
func (r *responseRecord) shouldBlameToken() bool {
	return r.rejections.Load() >= ambiguousRejectionThreshold || !r.accepted.Load()
}

// rejectionMark marks a token that needs a replacement. It is set by a rejection that is blamed on
// the token, and cleared when the token is accepted or replaced.
type rejectionMark struct {
	active         atomic.Bool
	setAt          time.Duration
	acceptedBefore bool // the server accepted a token just before the mark was set
	saw401         bool // at least one rejection was a 401, and so certainly about the token
}

// pendingReplacement tracks the running requests for a token's replacement, so that requests that
// cannot be replayed can wait for them.
type pendingReplacement struct {
	localRequests int           // running replacement requests of this process
	peerUntil     time.Duration // when to stop waiting for another node's request; 0 if there is none
	done          chan struct{} // closed when no request is pending; nil if nothing is waiting
}

// cooldownState is this process's view of the server's replacement cooldown, which the backend
// enforces.
type cooldownState struct {
	err      *Error        // the cooldown error of the last replacement request
	errUntil time.Duration // err is returned without contacting the backend until then

	// awaitsConfirmation is set if the token replaced one that got a 401, and has not been
	// rejected itself. A later upload can then confirm it, which resets the cooldown.
	awaitsConfirmation atomic.Bool
	// confirmedGen is the token's generation when it was confirmed, or 0.
	confirmedGen atomic.Uint64
}

// fallbackState holds the previous token, which is sent while the server rejects a new one.
type fallbackState struct {
	token *grantedToken // the token that the server accepted before; nil if there is none
	until time.Duration // end of the fallbackWindow; 0 before the first rejection
}

// expired reports whether the fallbackWindow has started and is over.
func (f *fallbackState) expired(now time.Duration) bool { return f.until > 0 && now >= f.until }

// remainingWait returns how much longer a pending replacement is worth waiting for, or 0 if none is
// pending.
func (a *acceptanceState) remainingWait(now time.Duration) time.Duration {
	if a.pending.localRequests > 0 && a.mark.active.Load() {
		return replacementWaitTimeout
	}
	return max(0, a.pending.peerUntil-now)
}

// releaseWaiters wakes the requests that wait for a replacement, unless one is still pending.
func (a *acceptanceState) releaseWaiters(now time.Duration) {
	if a.pending.done != nil && a.remainingWait(now) == 0 {
		close(a.pending.done)
		a.pending.done = nil
	}
}

// usableFallback returns the previous token if it may be sent in place of this one, and nil
// otherwise.
func (a *acceptanceState) usableFallback(now time.Duration) *grantedToken {
	previous := a.fallback.token
	if previous == nil || a.responses.accepted.Load() || a.fallback.expired(now) {
		return nil
	}
	if previous.acceptance.responses.rejections.Load() > 0 || now >= previous.usableUntil {
		return nil
	}
	return previous
}

// inheritFrom initializes the acceptance state of g from held, the cached token that g replaces.
//
// If the server has accepted held, then held becomes the fallback of g. If the server has never
// accepted it, g takes over the fallback of held. A token that the server now rejects, or that
// belongs to another credential, never becomes a fallback.
func (g *grantedToken) inheritFrom(held *grantedToken) {
	before := held.acceptance
	g.acceptance.cooldown.awaitsConfirmation.Store(before.mark.active.Load() && before.mark.saw401)
	switch {
	case !held.belongsTo(g.cred):
	case !before.responses.accepted.Load():
		if previous := before.fallback.token; previous != nil && previous.stamp.ID != g.stamp.ID {
			g.acceptance.fallback.token = previous
		}
	case before.responses.rejections.Load() == 0 && before.pending.peerUntil == 0:
		g.acceptance.fallback.token = held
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
	a.mark.active.Store(false)
	a.pending.peerUntil, a.fallback.token = 0, nil
	a.releaseWaiters(s.manager.now())
}

// markRejectedLocked records a rejection that justifies replacing the token. If the token has
// already been replaced, it sets no mark and reports true. The caller holds s.mu.
func (s *Source) markRejectedLocked(rejected *grantedToken, ambiguous bool) (replaced bool) {
	a := rejected.acceptance
	a.cooldown.awaitsConfirmation.Store(false)
	if s.cached.Load().isReplacementFor(rejected, s.manager.now()) {
		return true
	}
	if !a.mark.active.Swap(true) {
		a.mark.acceptedBefore, a.mark.saw401, a.cooldown.errUntil = s.lastAccepted, false, 0
		a.mark.setAt = s.manager.now()
		s.manager.log.Info("archive rejected the token", "event", "token_refused", "server", s.name, "key", shortKey(rejected.cred.key))
	}
	a.mark.saw401 = a.mark.saw401 || !ambiguous
	s.lastAccepted = false
	return false
}

// markRejected records a rejection without requesting a replacement.
func (s *Source) markRejected(rejected *grantedToken, ambiguous bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.markRejectedLocked(rejected, ambiguous)
}

// recordAcceptance records that the server accepted a token. It is cheap enough to be called for every
// response.
func (s *Source) recordAcceptance(t Token) {
	if t.g == nil {
		return
	}
	a := t.g.acceptance
	if a.responses.accepted.Load() && a.responses.rejections.Load() == 0 && !a.mark.active.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !a.responses.accepted.Swap(true) && t.g.cred.history.recordAccepted(t.g.stamp.ID) {
		t.g.cred.usage.AddTokenUsed()
	}
	s.lastAccepted = true
	a.responses.rejections.Store(0)
	a.mark.active.Store(false)
	a.releaseWaiters(s.manager.now())
	s.forgetFailedReplacementLocked()
}

// startFallback returns the previous token, to be sent after the server has rejected a new one. It
// returns nil if there is no usable previous token. The first rejection starts the fallbackWindow,
// extended by clockLag, the time that the server's clock needs to reach the new token's issue time.
// A replacement would not help before then, because its issue time would be later still.
func (s *Source) startFallback(rejected *grantedToken, clockLag time.Duration) *grantedToken {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.manager.now()
	fallback := rejected.acceptance.usableFallback(now)
	if fallback != nil && rejected.acceptance.fallback.until == 0 {
		rejected.acceptance.fallback.until = now + clockLag + fallbackWindow
		s.manager.log.Info("archive does not accept the new token yet, using the previous token; no action is needed", "server", s.name, "key", shortKey(rejected.cred.key))
	}
	return fallback
}

// planNonReplayable decides how to send a request that cannot be replayed, given the cached token
// g. There are three outcomes:
//   - If the server has recently rejected g, fallback is the previous token, and the caller sends
//     it.
//   - Otherwise, if a replacement of g is pending, the caller waits until done is closed, for at
//     most maxWait, and then sends the cached token. The wait ends when g expires, because the
//     caller must then request a token, whatever has become of the replacement.
//   - Otherwise maxWait is 0, and the caller sends g at once.
func (s *Source) planNonReplayable(g *grantedToken) (fallback *grantedToken, done <-chan struct{}, maxWait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, now := g.acceptance, s.manager.now()
	if a.fallback.until > 0 {
		fallback = a.usableFallback(now)
	}
	maxWait = min(a.remainingWait(now), max(0, g.usableUntil-now))
	if maxWait > 0 && a.pending.done == nil {
		a.pending.done = make(chan struct{})
	}
	return fallback, a.pending.done, maxWait
}
