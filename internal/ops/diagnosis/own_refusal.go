package diagnosis

import (
	"cmp"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/tokens"
)

// This file describes an instance that the identity provider refuses, while its peers obtain its tokens.

const (
	ownRefusalText = "the identity provider refuses this instance, so it depends on the tokens of other instances"
	// ownRefusalAdvice comes first, because a refusal's own hint does not know that other instances work.
	ownRefusalAdvice = "compare its key, IP address and proxy with those of the other instances"
)

// OwnRefusalFinding returns the failed check for the refusal, with its cause.
func OwnRefusalFinding(e *tokens.Error) doctor.Finding {
	return doctor.Finding{
		Name: "token", State: doctor.StateFailed, Cause: ownRefusalText, Observed: ownRefusalText + DetailsFollow + e.Err.Error(),
		Fix: ownRefusalAdvice + "; " + cmp.Or(e.Hint, "the identity provider's log may name the reason"),
	}
}
