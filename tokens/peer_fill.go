package tokens

import (
	"context"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/tokens/provider"
)

// failureKind distinguishes the causes of failed token requests. It leaves out the provider's
// message, which often has a new trace ID each time.
type failureKind struct {
	code provider.Code
	hint string
}

// fillForPeer is the fill that a leader runs for another node. It logs a failure, because no local
// caller may be waiting, and the provider's message is never sent to peers.
func (c *activeCredential) fillForPeer(ctx context.Context) (backend.Seal, error) {
	seal, err := c.fill(ctx)
	hasFailed := err != nil && !backend.IsShutdown(err) && !backend.IsOpening(err)
	if s, ok := c.manager.Source(c.server); ok && hasFailed {
		s.logFailureForPeer(ctx, err)
	}
	return seal, err
}

// logFailureForPeer logs err, unless it repeats the previous failure and no token has arrived since.
func (s *Source) logFailureForPeer(ctx context.Context, err error) {
	e := newError(s.name, err).withSecretLocation(s.secretLocation)
	kind := failureKind{e.Code, e.Hint}
	s.mu.Lock()
	isRepeated := s.failureForPeer == kind
	s.failureForPeer = kind
	s.mu.Unlock()
	if !isRepeated {
		requestid.Logger(ctx, s.manager.log).Warn("token request for another instance failed; check the cause and the hint", e.logAttrs()...)
	}
}
