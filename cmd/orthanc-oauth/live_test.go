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
	p.write("client.secret", "a-secret-that-nobody-knows")
	p.start()
	if p.get(t.Context()) == nil {
		t.Fatal("the provider takes a wrong secret")
	}
	expect(t, command(t, "", "live", "http://"+p.admin), result{exitOK, "", ""})
	p.stop()
	if got := command(t, "", "live", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.errOut, p.admin) {
		t.Errorf("a process that has ended: %+v", got)
	}
}

// TestLive_NewPasswordRestartsNobody: a Secret's new one reaches a probe within a minute, and
// Orthanc at its next start. Every pod of a fleet would be ended at once.
func TestLive_NewPasswordRestartsNobody(t *testing.T) {
	t.Parallel()
	guarded := hostile(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	expect(t, command(t, "", "live", guarded), result{exitOK, "", ""})
}
