package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
)

func TestServe_ThreeSidecarsShareATokenByGossipAndUpload(t *testing.T) {
	t.Parallel()
	requirePOSIXShell(t)
	// The sidecars differ in their ports, because macOS has no loopback address but 127.0.0.1.
	var peers []string
	fleet := startSidecarFleetWith(t, 3, func(int) map[string]any {
		port, err := freeport.Take()
		must(t, err)
		peers = append(peers, fmt.Sprint("127.0.0.1:", port))
		return map[string]any{"BindAddr": "127.0.0.1", "BindPort": port, "SecretKeyFile": "gossip.key", "Peers": peers}
	})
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
