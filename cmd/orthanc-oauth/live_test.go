package main

import (
	"net/http"
	"strings"
	"testing"
)

// The live command succeeds even if the provider refuses the client, and it needs no credentials
// for a sidecar.
func TestLive_SucceedsWhileTheProcessWorks(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.writeFile("client.secret", "a-secret-that-nobody-knows")
	p.start()
	if p.get(t.Context()) == nil {
		t.Fatal("the provider accepts a wrong secret")
	}
	wantResult(t, runCommand(t, "", "live", "http://"+p.admin), commandResult{exitOK, "", ""})
	p.stop()
	if got := runCommand(t, "", "live", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.errOut, p.admin) {
		t.Errorf("a process that has ended: %+v", got)
	}
}

// If a Kubernetes Secret gets a new password, the probe uses it within a minute, but Orthanc
// accepts it only after its next start. If the probe failed on the rejected password, every pod of
// the fleet would be restarted at once.
func TestLive_SucceedsIfThePasswordIsRejected(t *testing.T) {
	t.Parallel()
	guarded := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	wantResult(t, runCommand(t, "", "live", guarded), commandResult{exitOK, "", ""})
}
