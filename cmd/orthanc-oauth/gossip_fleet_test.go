package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestServe_ThreeSidecarsShareATokenByGossipAndUpload(t *testing.T) {
	t.Parallel()
	fleet := startSidecarFleet(t, 3)
	fleet.waitForLog(t, "event=member_joined", 2)
	for _, sidecar := range fleet {
		must(t, sidecar.requestStudies(t.Context(), http.MethodPost, strings.NewReader("an image")))
	}
	// All sidecars use the identity provider and the archive of the first.
	if uploads := fleet[0].arrived.Load(); uploads != 3 {
		t.Errorf("the archive got %d uploads, want 3", uploads)
	}
	if tokens := fleet[0].grantedTokens(); tokens != 1 {
		t.Errorf("the identity provider issued %d tokens, want 1", tokens)
	}
}
