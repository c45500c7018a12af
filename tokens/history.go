package tokens

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// maxHistorySize limits the number of tokens in a tokenHistory. The cooldown allows one replacement
// per 30 s, so the history reaches back minutes even if every token is rejected.
const maxHistorySize = 32

// tokenHistory remembers the recent tokens of one cache key. It knows when each token expires, in
// order to recognize a token that a caching provider returns again, and it tracks tokens that
// expired early.
type tokenHistory struct {
	mu           sync.Mutex
	expiries     map[backend.ID]time.Duration // on backend.Clock
	early        earlyExpiryStreak
	lastAccepted backend.ID // the last token that a server accepted
}

func newTokenHistory() *tokenHistory {
	return &tokenHistory{expiries: make(map[backend.ID]time.Duration)}
}

// recordExpiry remembers when a token expires. If the history is full, it evicts the token that
// expires first.
func (h *tokenHistory) recordExpiry(id backend.ID, expiresAt time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expiries[id] = max(h.expiries[id], expiresAt)
	if len(h.expiries) > maxHistorySize {
		delete(h.expiries, slices.MinFunc(slices.Collect(maps.Keys(h.expiries)), func(a, b backend.ID) int { return cmp.Compare(h.expiries[a], h.expiries[b]) }))
	}
}

// expiryOf returns the expiry of a token, if it is in the history.
func (h *tokenHistory) expiryOf(id backend.ID) (expiresAt time.Duration, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	expiresAt, ok = h.expiries[id]
	return expiresAt, ok
}

// recordAccepted records that a server accepted a token, and reports whether no other server of
// this process has accepted it yet. Only that first acceptance counts as a use of the token. Even
// without sharing, the process would have requested just one token for all servers of a key.
func (h *tokenHistory) recordAccepted(id backend.ID) (first bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	first, h.lastAccepted = h.lastAccepted != id, id
	return first
}

// earlyExpiryThreshold is how many tokens in a row must expire early before the process warns. Each
// must follow the previous one within half a lifetime. This rules out harmless causes: an operator
// or a restarting provider revokes only one or two tokens, and another program's regular renewals
// are further apart.
const earlyExpiryThreshold = 5

// earlyExpiryStreak counts consecutive tokens of one key that expired early, which means that a
// server rejected the token and then accepted its replacement. Times are on backend.Clock.
//
// Such a streak suggests that the provider keeps only one live token per client, and that other
// processes request tokens for the same client. With the memory backend, this process has no other
// way to notice those processes.
type earlyExpiryStreak struct {
	count       int
	replacement backend.Stamp // the token that replaced the last one that expired early
	replacedAt  time.Duration // when that happened
	warnUntil   time.Duration // Source.EndsEarly reports true until then
}

// recordEarlyExpiry records that a server accepted a replacement after it had rejected the previous
// token. It reports whether to log a warning, which is the case if the streak has reached
// earlyExpiryThreshold and no warning is active yet.
func (h *tokenHistory) recordEarlyExpiry(replacement backend.Stamp, now, lifetime time.Duration) (warn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := &h.early
	if replacement == e.replacement {
		return false // another request has already recorded it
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

// deservesRetry reports whether a rejected token should be sent once more before it is replaced.
// That is the case if the token replaced one that expired early, or if it was accepted on an
// earlier retry. The retry identifies a server that rejects a request now and then, whatever the
// token.
func (h *tokenHistory) deservesRetry(s backend.Stamp) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return s == h.early.replacement
}

// recordAcceptedOnRetry records that a server accepted a token that it had just rejected. Its
// rejections are therefore not caused by the token, so the streak ends, and this token is retried
// after each further rejection.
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

// EndsEarly reports whether, within the last token lifetime, the server has repeatedly rejected
// tokens before their expiry. The provider then probably allows only one valid token per client.
func (s *Source) EndsEarly() bool {
	c := s.cred.Load()
	return c != nil && c.history.expiresEarly(s.manager.clock.Now())
}
