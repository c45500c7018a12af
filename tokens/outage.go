package tokens

import (
	"slices"
	"time"

	"orthanc-oauth/tokens/provider"
)

// lastingFailures are the failures of a token request that last until an operator acts, so that the
// renewal will fail too. The list is read-only.
var lastingFailures = []provider.Code{provider.CodeCredentials, provider.CodeScope, provider.CodeConfigInvalid}

// endOutageLocked removes the last failure from the status. The caller holds s.mu.
func (s *Source) endOutageLocked() {
	if s.outage != noOutage {
		s.outage = noOutage
		s.lastErr = nil
		s.manager.log.Info("token available again", "server", s.name)
	}
}

// isReplacementNeedlessLocked reports whether a replacement that has failed with code no longer matters, because
// the server accepts the cached token again. A server that checks tokens at the provider rejects them only while
// the provider is down. No token request follows until the renewal, so Status would report the failure until then.
//
// The failure still matters if it is a lasting one, or if the renewal is due, whose result then decides. The
// caller holds s.mu.
func (s *Source) isReplacementNeedlessLocked(code provider.Code) bool {
	g := s.cached.Load()
	if g == nil || g.acceptance.mark.active.Load() {
		return false
	}
	return s.manager.now() < g.refreshAt && !slices.Contains(lastingFailures, code)
}

// forgetFailedReplacementLocked ends the outage of a failed replacement that no longer matters. The caller
// holds s.mu.
func (s *Source) forgetFailedReplacementLocked() {
	if s.outage == tokenRejected && s.isReplacementNeedlessLocked(s.lastErr.Code) {
		s.endOutageLocked()
	}
}

// isRejectedAndRepeated reports whether the server rejects g, which may be nil, and the provider returns g
// in place of a new token. No token request fails then, but the server's requests do until g expires. The
// caller holds Source.mu.
func (g *grantedToken) isRejectedAndRepeated(now time.Duration) bool {
	if g == nil || !g.repeated || now >= g.usableUntil {
		return false
	}
	a := g.acceptance
	wasStray := a.responses.rejections.Load() <= 1 && now-a.mark.setAt >= strayRejectionWindow
	return a.mark.active.Load() && !wasStray
}
