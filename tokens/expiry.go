package tokens

import (
	"math/rand/v2"
	"time"
)

// defaultRefreshBuffer is how long before its expiry a token is renewed, unless another value is
// configured or the token's lifetime is too short.
const defaultRefreshBuffer = 5 * time.Minute

// repeatedTokenInterval is the minimum time between two renewals at a provider that keeps returning
// the same token.
const repeatedTokenInterval = 30 * time.Second

// expiryMargin returns how long before its expiry a token is no longer handed out. A request takes
// time to arrive, and the server's clock may differ.
func expiryMargin(lifetime time.Duration) time.Duration {
	return min(max(lifetime/50, time.Second), time.Minute, lifetime/4)
}

// effectiveRefreshBuffer returns how long before its expiry a token is renewed, without jitter.
//
// It clamps the configured buffer at both ends. A buffer longer than the lifetime would cause a
// token request on every call. A buffer shorter than the expiry margin would start the renewal only
// after the token has become unusable, so callers would have to wait for the provider.
func effectiveRefreshBuffer(lifetime, configured time.Duration) time.Duration {
	limit := lifetime / 5
	if lifetime < time.Minute {
		limit = lifetime / 3
	}
	return min(max(configured, 2*expiryMargin(lifetime)), limit)
}

// newJitter returns a random duration of up to 5% of the lifetime, which spreads the renewals of
// tokens that were acquired together.
func newJitter(lifetime time.Duration) time.Duration { return rand.N(lifetime/20 + 1) }

// tokenSchedule says when a token is renewed and when it is no longer handed out. Both times are on
// the same clock as the expiry that they were computed from.
type tokenSchedule struct{ refreshAt, usableUntil time.Duration }

// scheduleFor returns the schedule of a token that expires at expiresAt.
func scheduleFor(v tokenPayload, expiresAt, buffer time.Duration) tokenSchedule {
	usableUntil := expiresAt - expiryMargin(v.lifetime)
	refreshAt := expiresAt - effectiveRefreshBuffer(v.lifetime, buffer) - max(0, min(v.jitter, v.lifetime/20))
	if v.repeated {
		// The lifetime of a repeated token is the time that was left when the provider repeated it.
		refreshAt = expiresAt - v.lifetime + max(v.lifetime/2, repeatedTokenInterval)
	}
	return tokenSchedule{refreshAt: min(refreshAt, usableUntil), usableUntil: usableUntil}
}

// withLateRefresh returns a schedule that uses the token for longer. The renewal starts as late as
// a background refresh can still finish, with a little jitter.
func (s tokenSchedule) withLateRefresh(jitter time.Duration) tokenSchedule {
	left := min(refreshTimeout+max(0, jitter)/4, (s.usableUntil-s.refreshAt)/2)
	return tokenSchedule{refreshAt: s.usableUntil - left, usableUntil: s.usableUntil}
}

// canDelayRefresh reports whether a due refresh can be postponed by another refreshRetryDelay and
// still start in the first half of the refresh window.
//
// A refresh is postponed while Redis is unreachable, because a failover takes only seconds. Without
// Redis, each node would request its own token, and some providers revoke a client's token when
// they issue the next.
func (g *grantedToken) canDelayRefresh(now time.Duration) bool {
	return g.refreshAt > 0 && now+refreshRetryDelay < g.refreshAt+(g.usableUntil-g.refreshAt)/2
}

// now returns the time on the manager's clock, which the cached tokens use. This clock stops while
// the machine is suspended; ageTokens compensates for that.
func (m *Manager) now() time.Duration { return time.Since(m.base) }
