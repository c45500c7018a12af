//go:build orthanc && cgo

package main

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/ops/admin"
)

// The states of Orthanc's jobs.
const (
	pending = "Pending"
	running = "Running"
	success = "Success"
	failure = "Failure"
)

// From these minor versions on, the DICOMweb plugin reports the content of running and of queued jobs.
const (
	reportsRunningJobs = 18
	reportsQueuedJobs  = 23
)

// switchableArchive is an identity provider and any number of archives, one for each first path
// segment. It rejects uploads until it is told to accept them.
type switchableArchive struct {
	*httptest.Server

	mu            sync.Mutex
	accepts       bool
	gate          chan struct{} // Uploads wait until this channel is closed.
	stored        []string      // Each entry has the form "archive:patient".
	tokenRequests int
	script        http.HandlerFunc // If it is not nil, it serves the uploads.
}

var testPatient = regexp.MustCompile(`<([\w-]+)-patient>`)

func newSwitchableArchive(t *testing.T) *switchableArchive {
	t.Helper()
	a := &switchableArchive{gate: make(chan struct{})}
	close(a.gate)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, _ *http.Request) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.tokenRequests++
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"canary-token-%d","token_type":"Bearer","expires_in":3600}`, a.tokenRequests)
	})
	mux.HandleFunc("GET /{archive}/studies", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/dicom+json")
		fmt.Fprint(w, `[]`)
	})
	mux.HandleFunc("POST /{archive}/studies", a.upload)
	a.Server = httptest.NewServer(mux)
	t.Cleanup(a.Close)
	return a
}

func (a *switchableArchive) upload(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	gate, accepts, script := a.gate, a.accepts, a.script
	a.mu.Unlock()
	if script != nil {
		script(w, r)
		return
	}
	body, _ := io.ReadAll(r.Body)
	select {
	case <-gate:
	case <-r.Context().Done():
		return
	}
	if !accepts {
		w.WriteHeader(http.StatusInsufficientStorage)
		return
	}
	var receipts []string
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, found := range testPatient.FindAllSubmatch(body, -1) {
		a.stored = append(a.stored, r.PathValue("archive")+":"+string(found[1]))
		receipts = append(receipts, `{"00081155": {"vr": "UI", "Value": ["1.2.3"]}}`)
	}
	w.Header().Set("Content-Type", "application/dicom+json")
	fmt.Fprintf(w, `{"00081199": {"vr": "SQ", "Value": [%s]}}`, strings.Join(receipts, ","))
}

// accept decides the result of the uploads that begin from now on.
func (a *switchableArchive) accept(accepts bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.accepts = accepts
}

// hold makes new uploads hang until release is called.
func (a *switchableArchive) hold() (release func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	gate := make(chan struct{})
	a.gate = gate
	return func() { close(gate) }
}

// takeStored returns what was stored since the last call, in sorted order.
func (a *switchableArchive) takeStored() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	stored := a.stored
	a.stored = nil
	slices.Sort(stored)
	return stored
}

// settings returns Orthanc's settings for servers, given as a map from name to archive.
func (a *switchableArchive) settings(servers map[string]string) map[string]any {
	entries := map[string]any{}
	for name, archive := range servers {
		entries[name] = map[string]any{
			"Url": a.URL + "/" + archive, "TokenEndpoint": a.URL + "/token",
			"ClientId": archive, "ClientSecret": "canary-secret-of-some-length",
		}
	}
	return map[string]any{"DicomWebOAuth": map[string]any{"Servers": entries}}
}

// resendLab is a real Orthanc that sends to a switchableArchive.
type resendLab struct {
	*orthancProcess
	t       *testing.T
	archive *switchableArchive
}

func (l resendLab) post(route string) testResponse {
	l.t.Helper()
	a, err := l.call(l.t, http.MethodPost, route, "")
	if err != nil {
		l.t.Fatal(err)
	}
	return a
}

// study creates a study that the archive can recognise, and returns Orthanc's id for it.
func (l resendLab) study(patient string) string {
	l.t.Helper()
	_, study := l.createStudy(l.t, "<"+patient+"-patient>")
	return study
}

// send submits a job and returns its id.
func (l resendLab) send(server, study string) string {
	l.t.Helper()
	var submitted struct{ ID string }
	request := map[string]any{"Resources": []string{study}, "Synchronous": false}
	if err := l.Post(l.t.Context(), path.Join("/dicom-web/servers", server, "stow"), request, &submitted); err != nil {
		l.t.Fatal(err)
	}
	return submitted.ID
}

func (l resendLab) cancel(job string) {
	l.t.Helper()
	if a := l.post("/jobs/" + job + "/cancel"); a.status != http.StatusOK {
		l.t.Fatalf("cancel job: %+v", a)
	}
}

// jobsIn returns the ids of the jobs that are in one of the given states.
func (l resendLab) jobsIn(states ...string) (ids []string) {
	l.t.Helper()
	var all []struct{ ID, State string }
	if err := l.Get(l.t.Context(), "/jobs?expand", &all); err != nil {
		l.t.Fatal(err)
	}
	for _, j := range all {
		if slices.Contains(states, j.State) {
			ids = append(ids, j.ID)
		}
	}
	return ids
}

func (l resendLab) awaitJobs(count int, states ...string) (ids []string) {
	l.t.Helper()
	eventually(l.t, func() error {
		if ids = l.jobsIn(states...); len(ids) != count {
			return fmt.Errorf("%d jobs are %v, want %d", len(ids), states, count)
		}
		return nil
	})
	return ids
}

// awaitUnsent waits until Orthanc has no more work and the given number of transfers is unsent.
func (l resendLab) awaitUnsent(count int) {
	l.t.Helper()
	l.awaitJobs(0, pending, running)
	eventually(l.t, l.unsentCountIs(l.t, count))
}

// resend calls a resend route while the archive accepts uploads, and checks what arrives.
func (l resendLab) resend(route string, want ...string) {
	l.t.Helper()
	l.archive.accept(true)
	defer l.archive.accept(false)
	if a := l.post(route); a.status != http.StatusOK || !strings.Contains(a.body, `"sent":`+strconv.Itoa(len(want))+"}") {
		l.t.Errorf("POST %s: %d %s, want %d sent", route, a.status, a.body, len(want))
	}
	l.awaitJobs(0, pending, running)
	if got := l.archive.takeStored(); !slices.Equal(got, want) {
		l.t.Errorf("POST %s delivered %q, want %q", route, got, want)
	}
}

// startResendLab starts an Orthanc that runs one job at a time, so that further jobs are queued.
// It skips the test if the DICOMweb plugin is older than version 1.minor.
func startResendLab(t *testing.T, library string, minor int, more map[string]any) resendLab {
	t.Helper()
	return startResendLabFor(t, newSwitchableArchive(t), library, minor, more)
}

// startResendLabFor is like startResendLab, for an archive that already exists.
func startResendLabFor(t *testing.T, archive *switchableArchive, library string, minor int, more map[string]any) resendLab {
	t.Helper()
	settings := archive.settings(map[string]string{"pacs": "pacs"})
	settings["ConcurrentJobs"] = 1
	maps.Copy(settings, more)
	p := startOrthanc(t, library, settings)
	p.awaitRegistration(t, 0)
	p.skipUnlessJobsListResources(t, minor)
	return resendLab{p, t, archive}
}

func TestLibraryResend_NeverSendsACancelledJob(t *testing.T) {
	t.Parallel()
	const resendAll = "/dicomweb-oauth/resend"
	library := libraryPath(t)
	run := func(name string, minor int, test func(resendLab)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(startResendLab(t, library, minor, nil))
		})
	}
	// The job that fails last shows that the plugin has handled the events of all earlier jobs.
	run("cancelled while running or queued", reportsRunningJobs, func(l resendLab) {
		release := l.archive.hold()
		first := l.send("pacs", l.study("running"))
		l.awaitJobs(1, running)
		l.cancel(l.send("pacs", l.study("queued")))
		l.cancel(first)
		l.send("pacs", l.study("wanted"))
		release()
		l.awaitUnsent(1)
		l.resend(resendAll, "pacs:wanted")
	})
	run("cancelled after it was resent", reportsRunningJobs, func(l resendLab) {
		l.send("pacs", l.study("mistake"))
		l.awaitUnsent(1)
		release := l.archive.hold()
		l.post(resendAll)
		l.cancel(l.awaitJobs(1, running)[0])
		l.send("pacs", l.study("wanted"))
		release()
		l.awaitUnsent(1)
		l.resend(resendAll, "pacs:wanted")
	})
	run("cancelled, resubmitted and failed", reportsRunningJobs, func(l resendLab) {
		release := l.archive.hold()
		job := l.send("pacs", l.study("wanted"))
		l.awaitJobs(1, running)
		l.cancel(job)
		l.send("pacs", l.study("other"))
		release()
		l.awaitUnsent(1)
		l.post("/jobs/" + job + "/resubmit")
		l.awaitUnsent(2)
		l.resend(resendAll, "pacs:other", "pacs:wanted")
	})
	run("cancelling a duplicate keeps the original", reportsRunningJobs, func(l resendLab) {
		release := l.archive.hold()
		study := l.study("wanted")
		l.send("pacs", study)
		l.awaitJobs(1, running)
		l.cancel(l.send("pacs", study))
		release()
		l.awaitUnsent(1)
		l.resend(resendAll, "pacs:wanted")
	})
}

func TestLibraryResend_NeverSendsADroppedStudyForAQueuedJobThatFails(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), reportsRunningJobs, nil)
	listed := l.importInstances("dropped", 16, "1.1")
	unlisted := l.importInstances("dropped", 16, "1.2")
	l.send("pacs", listed.ID)
	l.awaitSettled(1)

	release := l.archive.hold()
	l.send("pacs", l.importStudy("2.1"))
	l.awaitJobs(1, running)
	l.send("pacs", listed.ID)
	l.send("pacs", unlisted.ID)
	// The plugin learns of jobs from Orthanc's events, and a drop covers only the jobs that it knows.
	eventually(t, func() error {
		a, err := l.call(t, http.MethodGet, adminRoot+"status", "")
		if err != nil {
			return err
		}
		if !strings.Contains(a.body, "3 unfinished upload jobs") {
			return fmt.Errorf("the status does not count three jobs: %s", a.body)
		}
		return nil
	})
	l.mustPost(adminRoot+"unsent/drop", admin.UnsentSelection{Study: listed.ParentStudy})
	release()
	l.awaitSettled(3)

	l.respond(l.storeAll)
	l.mustPost(adminRoot+"unsent/resend", admin.UnsentSelection{Server: "pacs"})
	l.awaitSettled(2)
	if got := l.archive.takeStored(); !slices.Equal(got, []string{"pacs:2.1"}) {
		t.Errorf("%q arrived, want only the study that was not dropped", got)
	}
}

func TestLibraryResend_RemembersCancelsAcrossARestart(t *testing.T) {
	t.Parallel()
	library := libraryPath(t)
	for name, cancels := range map[string]int{"one queued job": 1, "more jobs than the history holds": 8} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			database := t.TempDir()
			settings := map[string]any{"StorageDirectory": database, "IndexDirectory": database, "JobsHistorySize": 4}
			l := startResendLab(t, library, reportsQueuedJobs, settings)
			release := l.archive.hold()
			mistakes := []string{l.send("pacs", l.study("running"))}
			l.awaitJobs(1, running)
			l.send("pacs", l.study("wanted"))
			for i := range cancels {
				mistakes = append(mistakes, l.send("pacs", l.study("queued-"+strconv.Itoa(i))))
			}
			for _, job := range mistakes {
				l.cancel(job)
			}
			l.stopCleanly(t)

			release()
			l = startResendLabFor(t, l.archive, library, reportsQueuedJobs, settings)
			l.awaitUnsent(1)
			l.resend("/dicomweb-oauth/resend", "pacs:wanted")
		})
	}
}
