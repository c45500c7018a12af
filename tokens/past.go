package tokens

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// maxHistorySize bounds a past: replacements are paced to one per 30 s, so these
// reach back minutes even while every token is refused.
const maxHistorySize = 32

// tokenHistory is what this process remembers of the acquisitions of one key: how long
// each token lives, so that it knows one that comes back (providers that cache
// repeat theirs), and which tokens ended early.
type tokenHistory struct {
	mu           sync.Mutex
	expiries     map[backend.ID]time.Duration // on backend.Clock
	early        earlyExpiryStreak
	lastAccepted backend.ID // the last token that a server took
}

func newTokenHistory() *tokenHistory {
	return &tokenHistory{expiries: make(map[backend.ID]time.Duration)}
}

// recordExpiry remembers that the token of an id lives until end, and forgets the one
// that ends first where there are too many.
func (h *tokenHistory) recordExpiry(id backend.ID, expiresAt time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expiries[id] = max(h.expiries[id], expiresAt)
	if len(h.expiries) > maxHistorySize {
		delete(h.expiries, slices.MinFunc(slices.Collect(maps.Keys(h.expiries)), func(a, b backend.ID) int { return cmp.Compare(h.expiries[a], h.expiries[b]) }))
	}
}

// expiresAt returns when a token that has been seen before ends.
func (h *tokenHistory) expiresAt(id backend.ID) (expiresAt time.Duration, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	expiresAt, ok = h.expiries[id]
	return expiresAt, ok
}

// recordAccepted notes that a server took a token, and reports whether no other of this process
// has before: processes that do not share ask once for all their servers too.
func (h *tokenHistory) recordAccepted(id backend.ID) (first bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	first, h.lastAccepted = h.lastAccepted != id, id
	return first
}

// HintEndsEarly is what an operator does about Source.EndsEarly.
const HintEndsEarly = "the provider seems to allow one valid token per client, and another program requests tokens with this ClientId: " +
	"let all instances share them (CacheBackend gossip or redis), or give each its own ClientId"

// earlyExpiryThreshold is how many tokens have to end early, each within half a life of the one
// before, until a process says so. An operator or a provider that restarts ends one or
// two, and a renewal elsewhere comes later than that.
const earlyExpiryThreshold = 5

// earlyExpiryStreak counts the tokens of one key that ended early: a server refused each, and took
// the one that was acquired because of that. This is all that a process sees of a
// provider that keeps one live token per client while others are granted tokens too:
// with CacheBackend memory it does not know of them. Times are on backend.Clock.
type earlyExpiryStreak struct {
	count       int
	replacement backend.Stamp // what replaced the last of them
	replacedAt  time.Duration // when it did
	warnUntil   time.Duration // for how long tokens are said to end early
}

// recordEarlyExpiry notes that a server took next, which lives for life, after it had refused
// the one before. It reports whether that makes many and no earlier call has said so.
func (h *tokenHistory) recordEarlyExpiry(replacement backend.Stamp, now, lifetime time.Duration) (warn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := &h.early
	if replacement == e.replacement {
		return false // told by another request
	}
	if now-e.replacedAt > lifetime/2 {
		e.count = 0
	}
	e.count, e.replacement, e.replacedAt = e.count+1, replacement, now
	if e.count < earlyExpiryThreshold {
		return false
	}
	warn, e.warnUntil = now >= e.warnUntil, now+lifetime
	return warn
}

// deservesRetry reports whether a token replaced one that ended early. It is shown to its
// server once more before it is replaced too: a server that refuses now and then,
// whatever the token, takes it.
func (h *tokenHistory) deservesRetry(s backend.Stamp) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return s == h.early.replacement
}

// recordAcceptedOnRetry notes that a server took the token that it had refused: it refuses by
// itself, and this token is shown to it once more each time.
func (h *tokenHistory) recordAcceptedOnRetry(s backend.Stamp) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.early = earlyExpiryStreak{replacement: s}
}

func (h *tokenHistory) expiresEarly(now time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return now < h.early.warnUntil
}

// EndsEarly reports whether tokens of the source's credential have been ending before
// their time, again and again, in the past lifetime of one: HintEndsEarly says why.
func (s *Source) EndsEarly() bool {
	c := s.cred.Load()
	return c != nil && c.history.expiresEarly(s.manager.clock.Now())
}
