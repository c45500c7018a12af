package main

import (
	"net/http"
	"strings"
	"testing"
)

// TestLive_SucceedsWhileTheProcessWorks although its provider does not know the client,
// and needs no credentials of a sidecar.
func TestLive_SucceedsWhileTheProcessWorks(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.writeFile("client.secret", "a-secret-that-nobody-knows")
	p.start()
	if p.get(t.Context()) == nil {
		t.Fatal("the provider takes a wrong secret")
	}
	wantResult(t, runCommand(t, "", "live", "http://"+p.admin), commandResult{exitOK, "", ""})
	p.stop()
	if got := runCommand(t, "", "live", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.errOut, p.admin) {
		t.Errorf("a process that has ended: %+v", got)
	}
}

// TestLive_SucceedsIfThePasswordIsRejected: a Secret's new one reaches a probe within a minute, and
// Orthanc at its next start. Every pod of a fleet would be ended at once.
func TestLive_SucceedsIfThePasswordIsRejected(t *testing.T) {
	t.Parallel()
	guarded := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	wantResult(t, runCommand(t, "", "live", guarded), commandResult{exitOK, "", ""})
}
