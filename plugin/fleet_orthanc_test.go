//go:build orthanc && cgo

package main

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/redistest"
)

// This file tests what one Orthanc says about the studies of another.

// startInFleet starts Orthanc as a member of a gossip fleet, and returns its address for other members.
func (l *forwardLab) startInFleet(name string, peers ...string) string {
	port, _ := strconv.Atoi(redistest.FreePort(l.t))
	address := fmt.Sprint("127.0.0.1:", port)
	section := l.settings["DicomWebOAuth"].(map[string]any)
	section["CacheBackend"] = "gossip"
	section["Gossip"] = map[string]any{
		"Name": name, "BindAddr": "127.0.0.1", "BindPort": port, "Peers": append(peers, address), "SecretKey": "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=",
	}
	l.start()
	return address
}

func (l *forwardLab) awaitText(route, text string) {
	l.t.Helper()
	eventually(l.t, func() error {
		if body := l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/"+route, ""); !strings.Contains(body, text) {
			return fmt.Errorf("%s lacks %q: %s", route, text, body)
		}
		return nil
	})
}

func TestLibraryFleet_NamesAPeerDuringItsOutage(t *testing.T) {
	t.Parallel()
	north := newForwardLab(t, libraryPath(t))
	south := newForwardLab(t, north.library)
	south.configure()
	south.startInFleet("south", north.startInFleet("north"))
	act := func(action string, selection admin.UnsentSelection, studies int, want string) {
		t.Helper()
		if got := north.actOnUnsent(action, selection, studies); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q: %s", action, want, got)
		}
	}

	north.respondWithStatus(http.StatusBadGateway)
	studies := []string{north.importStudy("1.1"), north.importStudy("2.1"), north.importStudy("3.1")}
	north.awaitUnsent(3)
	north.awaitText("status", "Requests have failed since")
	act("resend", admin.UnsentSelection{Study: studies[0]}, 1, "no priority later")
	for _, route := range []string{"status", "unsent?server=pacs", "doctor"} {
		south.awaitText(route, "north needs attention")
	}
	south.awaitText("status", `"status":"healthy"`)
	south.awaitText("status", "Forward is off for other, pacs")
	south.awaitText("doctor", "north has Forward, but this instance does not")

	act("drop", admin.UnsentSelection{Server: "pacs"}, 0, "no study was dropped")
	if failures := north.mustCall(t, http.MethodGet, "/dicomweb-oauth/failures", ""); strings.Contains(failures, "discarded") {
		t.Errorf("a study that was kept is shown as dropped: %s", failures)
	}
	dropped := "dropped 1 study (1 image): "
	if north.dicomWebMinorVersion(t) < reportsRunningJobs { // A drop can withhold more images than are listed there.
		dropped = "dropped 1 study: "
	}
	for _, study := range studies {
		act("drop", admin.UnsentSelection{Study: study}, 1, dropped+study)
	}
	north.awaitUnsent(0)
	north.awaitText("status", "The last request to pacs failed")
	north.respond(north.storeAll)
	north.mustCall(t, http.MethodPost, "/dicomweb-oauth/servers/pacs/test", "")
	north.awaitText("status", `"status":"healthy"`)
}

func TestLibraryFleet_SaysThatStudiesWaitedOnAPeerThatHasGone(t *testing.T) {
	t.Parallel()
	north := newForwardLab(t, libraryPath(t))
	south := newForwardLab(t, north.library)
	south.startInFleet("south", north.startInFleet("north"))
	north.respondWithStatus(http.StatusBadGateway)
	north.importStudy("1.1")
	south.awaitText("status", "studies are waiting")
	north.stopCleanly(t)
	south.awaitText("status", "Studies were waiting there.")
	south.awaitText("doctor", "Studies were waiting there.")
}
