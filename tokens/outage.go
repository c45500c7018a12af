package tokens

import (
	"slices"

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

// forgetFailedReplacementLocked ends the outage of a failed replacement if the server no longer rejects the
// cached token. A server that checks tokens at the provider rejects them only while the provider is down.
// No token request follows until the renewal, so Status would report the failure until then.
//
// The failure stays if it is a lasting one, or if the renewal is due, whose result then decides. The caller
// holds s.mu.
func (s *Source) forgetFailedReplacementLocked() {
	g := s.cached.Load()
	if s.outage != tokenRejected || g == nil || g.acceptance.mark.active.Load() {
		return
	}
	if s.manager.now() < g.refreshAt && !slices.Contains(lastingFailures, s.lastErr.Code) {
		s.endOutageLocked()
	}
}
