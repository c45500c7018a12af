package tokens

import (
	"math/rand/v2"
	"time"
)

// DefaultRefreshBuffer is how long before its end a token is renewed, where the
// configuration says nothing and the life allows it.
const DefaultRefreshBuffer = 5 * time.Minute

// repeatedTokenInterval is the least time between two questions to a provider that
// sends the same bytes again and again.
const repeatedTokenInterval = 30 * time.Second

// expiryMargin is how long before its end a token of this life is no longer handed
// out: a request takes time to arrive, and clocks at the remote differ.
func expiryMargin(lifetime time.Duration) time.Duration {
	return min(max(lifetime/50, time.Second), time.Minute, lifetime/4)
}

// effectiveRefreshBuffer is how long before its end a token of this life is renewed, without jitter:
// the configured buffer within limits. One larger than the life must not mean a request
// per call, and one within the margin must not make callers wait for the provider.
func effectiveRefreshBuffer(lifetime, configured time.Duration) time.Duration {
	limit := lifetime / 5
	if lifetime < time.Minute {
		limit = lifetime / 3
	}
	return min(max(configured, 2*expiryMargin(lifetime)), limit)
}

// newJitter spreads the renewals of tokens that were acquired together: up to
// 5% of the life.
func newJitter(lifetime time.Duration) time.Duration { return rand.N(lifetime/20 + 1) }

// tokenSchedule is when a token is renewed and when it is no longer handed out, on the
// clock that its end is given in.
type tokenSchedule struct{ refreshAt, usableUntil time.Duration }

// scheduleFor returns the span of a token that ends at end.
func scheduleFor(v tokenPayload, expiresAt, buffer time.Duration) tokenSchedule {
	usableUntil := expiresAt - expiryMargin(v.lifetime)
	refreshAt := expiresAt - effectiveRefreshBuffer(v.lifetime, buffer) - max(0, min(v.jitter, v.lifetime/20))
	if v.repeated {
		// Its life is what was left when the provider repeated it.
		refreshAt = expiresAt - v.lifetime + max(v.lifetime/2, repeatedTokenInterval)
	}
	return tokenSchedule{refreshAt: min(refreshAt, usableUntil), usableUntil: usableUntil}
}

// withLateRefresh returns a span that uses more of the token: it is renewed in the last
// moments in which a refresh behind the callers has its time, still spread a little.
func (s tokenSchedule) withLateRefresh(jitter time.Duration) tokenSchedule {
	left := min(refreshTimeout+max(0, jitter)/4, (s.usableUntil-s.refreshAt)/2)
	return tokenSchedule{refreshAt: s.usableUntil - left, usableUntil: s.usableUntil}
}

// canDelayRefresh reports whether a token that is due could still be renewed after another pause
// with half of its time left. A Redis that fails over is back in some seconds, and each node
// would ask the provider meanwhile; some providers end a client's token when they grant the
// next.
func (g *grantedToken) canDelayRefresh(now time.Duration) bool {
	return g.refreshAt > 0 && now+refreshRetryDelay < g.refreshAt+(g.usableUntil-g.refreshAt)/2
}

// now is the time on the near caches' clock. It stands still in a suspend,
// which Age makes up for.
func (m *Manager) now() time.Duration { return time.Since(m.base) }
