//go:build orthanc && cgo

package main

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/testenv"
)

// This file tests the setting Forward.

// forwardLab is an Orthanc whose storage survives restarts. Its server "pacs" stores everything.
type forwardLab struct {
	resendLab
	library  string
	settings map[string]any
}

func newForwardLab(t *testing.T, library string) *forwardLab {
	t.Helper()
	storage := t.TempDir()
	l := &forwardLab{t: t, archive: newSwitchableArchive(t), library: library, settings: map[string]any{
		"StorageDirectory": storage, "IndexDirectory": storage, "SyncStorageArea": false, "StableAge": 1,
	}}
	l.respond(l.storeAll)
	l.configure("pacs")
	return l
}

// configure gives Forward to some of the servers "pacs" and "other", for the next start or reload.
func (l *forwardLab) configure(forwarding ...string) {
	maps.Copy(l.settings, l.archive.settings(map[string]string{"pacs": "pacs", "other": "other"}))
	servers := l.settings["DicomWebOAuth"].(map[string]any)["Servers"].(map[string]any)
	for _, name := range forwarding {
		servers[name].(map[string]any)["Forward"] = true
	}
}

func (l *forwardLab) start() {
	l.t.Helper()
	l.orthancProcess = startOrthanc(l.t, l.library, l.settings)
	l.awaitRegistration(l.t, 0)
	if l.settings["PostgreSQL"] != nil {
		l.skipUnlessJobsListResources(l.t, reportsRunningJobs)
	}
}

func (l *forwardLab) reload(forwarding ...string) {
	l.t.Helper()
	l.configure(forwarding...)
	l.updateConfig(l.t, l.settings)
	l.mustCall(l.t, http.MethodPost, "/dicomweb-oauth/reload", "")
}

func (l *forwardLab) forwardStatus(server string) *diagnosis.ForwardStatus {
	l.t.Helper()
	var response struct{ Data admin.UnsentList }
	if err := l.Get(l.t.Context(), "/dicomweb-oauth/unsent", &response); err != nil {
		l.t.Fatal(err)
	}
	return response.Data.Forward[server]
}

func (l *forwardLab) awaitQueued(server string, images int) {
	l.t.Helper()
	eventually(l.t, func() error {
		if status := l.forwardStatus(server); !status.Working || status.More || status.Instances != images {
			return fmt.Errorf("the status of %s is %+v, want %d queued images", server, status, images)
		}
		return nil
	})
}

// awaitForwarded waits until the archives have stored at least as much as is wanted and the queue of
// "pacs" is empty. It then compares what they have stored since the last call.
func (l *forwardLab) awaitForwarded(want ...string) {
	l.t.Helper()
	var got []string
	eventually(l.t, func() error {
		if got = append(got, l.archive.takeStored()...); len(got) < len(want) {
			return fmt.Errorf("the archives have stored %q, want %q", got, want)
		}
		return nil
	})
	l.awaitQueued("pacs", 0)
	got = append(got, l.archive.takeStored()...)
	if slices.Sort(got); !slices.Equal(got, want) {
		l.t.Errorf("the archives have stored %q, want %q", got, want)
	}
}

// hangUploads makes each upload wait until release is called, and reports its beginning.
func (l *forwardLab) hangUploads() (began <-chan struct{}, release func()) {
	beginnings, released := make(chan struct{}, 100), make(chan struct{})
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		beginnings <- struct{}{}
		select {
		case <-released:
			l.storeAll(w, r, instances)
		case <-r.Context().Done():
		}
	})
	return beginnings, func() { close(released) }
}

// A new image follows each event that must send nothing. The log is read in order, so the event has been
// dealt with when that image has arrived.
func (l *forwardLab) testWhatIsSent() {
	l.settings["CheckRevisions"] = true
	l.configure()
	l.start()
	old := l.importStudy("1.1")
	l.reload("pacs", "other")
	study := l.importStudy("2.1", "2.2")
	l.awaitForwarded("other:2.1", "other:2.2", "pacs:2.1", "pacs:2.2")
	l.awaitQueued("other", 0)

	report := l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/doctor", "")
	for _, advice := range []string{"set ConcurrentJobs to at least 5", "set JobsHistorySize to at least 100"} {
		if !strings.Contains(report, advice) {
			l.t.Errorf("the doctor does not say %q: %s", advice, report)
		}
	}

	l.reload("pacs")
	l.importInstances("patient-2.1", 32, "2.3", "2.1")
	l.awaitForwarded("pacs:2.1", "pacs:2.3")

	l.mustCall(l.t, http.MethodPost, "/studies/"+old+"/reconstruct", `{"ReconstructFiles": true}`)
	l.mustCall(l.t, http.MethodPost, "/studies/"+study+"/anonymize", `{"Keep": ["SOPInstanceUID"], "Force": true}`)
	l.importStudy("3.1")
	l.awaitForwarded("pacs:3.1")
	if l.dicomWebMinorVersion(l.t) < reportsRunningJobs { // Debian 12's Orthanc has no labels.
		return
	}
	if labels := l.mustCall(l.t, http.MethodGet, "/tools/labels", ""); strings.Contains(labels, "unsent") {
		l.t.Errorf("the labels are %s", labels)
	}
}

func (l *forwardLab) testRestarts() {
	l.settings["StableAge"] = neverStable
	l.start()
	l.importStudy("1.1")
	l.stopCleanly(l.t)
	l.start()
	l.awaitQueued("pacs", 1)
	l.importStudy("2.1")
	l.Kill()

	began, _ := l.hangUploads()
	l.settings["StableAge"] = 1
	l.start()
	<-began
	l.stopCleanly(l.t)
	l.respond(l.storeAll)
	l.start()
	l.awaitForwarded("pacs:1.1", "pacs:2.1")
	if l.dicomWebMinorVersion(l.t) < reportsRunningJobs { // The kill may have hidden the failure of a user's job.
		l.actOnUnsent("acknowledge", admin.UnsentSelection{State: "unchecked", Server: "pacs"}, 1)
		l.actOnUnsent("acknowledge", admin.UnsentSelection{State: "unchecked", Server: "other"}, 1)
	}
	if unsent := l.listUnsent(""); len(unsent) > 0 {
		l.t.Errorf("these studies are listed: %+v", unsent)
	}
}

func (l *forwardLab) testDroppedStudy() {
	l.start()
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		const cannotUnderstand = 0xC000
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, storeResponse(nil, instances, cannotUnderstand))
	})
	study := l.importStudy("1.1")
	eventually(l.t, l.unsentCountIs(l.t, 1))
	l.awaitQueued("pacs", 0)
	l.actOnUnsent("drop", admin.UnsentSelection{Study: study}, 1)
	l.stopCleanly(l.t)
	l.respond(l.storeAll)
	l.start()
	l.importStudy("2.1")
	l.awaitForwarded("pacs:2.1")
}

func (l *forwardLab) testCorrectionDuringUpload() {
	began, release := l.hangUploads()
	l.start()
	l.importStudy("1.1")
	<-began
	l.importInstances("patient-1.1", 32, "1.1")
	release()
	l.awaitForwarded("pacs:1.1", "pacs:1.1")
}

func (l *forwardLab) testTurningOff() {
	l.settings["StableAge"] = neverStable
	l.start()
	deleted := l.importStudy("1.1")
	queued := l.importStudy("2.1")
	l.awaitQueued("pacs", 2)
	l.mustCall(l.t, http.MethodDelete, "/studies/"+deleted, "")
	l.reload()
	l.importStudy("3.1")
	eventually(l.t, l.unsentCountIs(l.t, 1))
	if unsent := l.listUnsent(""); len(unsent) != 1 || unsent[0].Study != queued || l.forwardStatus("pacs") != nil {
		l.t.Errorf("these studies are listed: %+v", unsent)
	}
	l.wantDelivery("/dicomweb-oauth/resend", 0, "pacs:2.1")
}

func (l *forwardLab) testResendingJustAfterTurningOff() {
	l.settings["StableAge"] = neverStable
	l.start()
	var images []string
	for study := 1; study < 10; study++ {
		l.importStudy(fmt.Sprintf("%d.1", study))
		images = append(images, fmt.Sprintf("pacs:%d.1", study))
	}
	l.awaitQueued("pacs", len(images))
	l.reload()
	l.mustCall(l.t, http.MethodPost, "/dicomweb-oauth/resend", "")
	var got []string
	eventually(l.t, func() error {
		got = append(got, l.archive.takeStored()...)
		if slices.Sort(got); !slices.Equal(got, images) {
			return fmt.Errorf("the archive has stored %q, want %q", got, images)
		}
		return nil
	})
}

// failInBothLists has Forward and a user's job fail for a new study. Before DICOMweb plugin 1.18, each has its own list.
func (l *forwardLab) failInBothLists(images ...string) (study string) {
	l.t.Helper()
	listed := len(l.listUnsent(""))
	study = l.importStudy(images...)
	l.awaitUnsent(listed + 1)
	l.send("pacs", study)
	l.awaitJobs(0, pending, running)
	l.awaitUnsent(listed + 1)
	return study
}

func (l *forwardLab) failAll(w http.ResponseWriter, _ *http.Request, _ []string) {
	w.WriteHeader(http.StatusBadGateway)
}

func (l *forwardLab) testUsersJobBesideForward() {
	l.respond(l.failAll)
	l.start()
	withheld := l.failInBothLists("1.1", "1.2")
	l.failInBothLists("2.1")
	l.actOnUnsent("drop", admin.UnsentSelection{All: true}, 0)
	l.actOnUnsent("drop", admin.UnsentSelection{Study: withheld}, 1)
	l.awaitUnsent(1)
	l.respond(l.storeAll)
	l.mustCall(l.t, http.MethodPost, "/dicomweb-oauth/resend", "")
	l.awaitForwarded("pacs:2.1")
	l.awaitUnsent(0)
	l.stopCleanly(l.t)
	l.start()
	l.importStudy("3.1")
	l.awaitForwarded("pacs:3.1")
}

func (l *forwardLab) testDropOfAnArrivingStudy() {
	l.settings["StableAge"] = neverStable
	l.respond(l.failAll)
	l.start()
	if l.dicomWebMinorVersion(l.t) >= reportsRunningJobs {
		return // The engine's drop names the queued images instead.
	}
	study := l.importStudy("1.1")
	l.awaitQueued("pacs", 1)
	l.send("pacs", study)
	l.awaitUnsent(1)
	l.actOnUnsent("drop", admin.UnsentSelection{All: true}, 0)
	if result := l.actOnUnsent("drop", admin.UnsentSelection{Study: study}, 1); strings.Contains(result, "will still send") {
		l.t.Errorf("the drop responds %s", result)
	}
	l.stopCleanly(l.t)
	l.respond(l.storeAll)
	l.settings["StableAge"] = 1
	l.start()
	l.importStudy("2.1")
	l.awaitForwarded("pacs:2.1")
}

func (l *forwardLab) testCannotWork() {
	l.start()
	if !strings.Contains(l.mustCall(l.t, http.MethodGet, "/system", ""), `"ReadOnly"`) {
		testenv.NeedsNewerOrthanc(l.t, "this one cannot be read-only")
	}
	l.stopCleanly(l.t)
	l.settings["ReadOnly"] = true
	l.orthancProcess = startOrthanc(l.t, l.library, l.settings)
	const want = "this Orthanc is ReadOnly"
	for route, text := range map[string]string{"status": `"status":"degraded"`, "unsent": want, "metrics": `orthanc_oauth_forward_ok{server="pacs"} 0`} {
		eventually(l.t, func() error {
			if body := l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/"+route, ""); !strings.Contains(body, text) {
				return fmt.Errorf("%s lacks %s: %s", route, text, body)
			}
			return nil
		})
	}
}

func TestLibraryForward(t *testing.T) {
	t.Parallel()
	library := libraryPath(t)
	for name, test := range map[string]func(*forwardLab){
		"sends new, late and corrected images, and nothing else": (*forwardLab).testWhatIsSent,
		"continues after a stop, a kill and a broken upload":     (*forwardLab).testRestarts,
		"does not send a dropped study after a restart":          (*forwardLab).testDroppedStudy,
		"sends a correction that arrives during the upload":      (*forwardLab).testCorrectionDuringUpload,
		"resends the queue just after it is turned off":          (*forwardLab).testResendingJustAfterTurningOff,
		"lists the queue when it is turned off":                  (*forwardLab).testTurningOff,
		"has one list with users' jobs, which one drop covers":   (*forwardLab).testUsersJobBesideForward,
		"does not send a study that was dropped as it arrived":   (*forwardLab).testDropOfAnArrivingStudy,
		"says when it cannot work":                               (*forwardLab).testCannotWork,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newForwardLab(t, library))
		})
	}
}
