package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// sidecarLab is a real Orthanc that sends through a real sidecar to another real Orthanc. Its name for the sidecar's
// server "pacs" is "cloud", and its own server "pacs" leads nowhere.
type sidecarLab struct {
	*verifyLab
	fleet   *proctest.Fleet
	config  proctest.SidecarConfig
	sidecar *proctest.Sidecar
	gateway *httptest.Server // It stands before the archive, and is the identity provider too.

	queryStatus atomic.Int64 // If it is not 0, every query gets it.

	mu       sync.Mutex
	fail     http.HandlerFunc // If it is not nil, it serves the uploads.
	received int              // It counts the images that the archive was sent.
}

func startSidecarLab(t *testing.T) *sidecarLab {
	t.Helper()
	return startSidecarLabWith(t, nil)
}

// startSidecarLabWith gives the sending Orthanc further settings.
func startSidecarLabWith(t *testing.T, settings map[string]any) *sidecarLab {
	t.Helper()
	l := &sidecarLab{verifyLab: startVerifyLabWith(t, settings), fleet: fleettest.New(t)}
	binary, _ := fleettest.RequireProduct(t)
	l.gateway = httptest.NewServer(http.HandlerFunc(l.serve))
	t.Cleanup(l.gateway.Close)
	users, err := fleettest.UsersLine("orthanc", "password")
	l.must(err)
	l.config = proctest.SidecarConfig{
		Binary: binary, Name: "sidecar", Users: users, Token: "an-admin-token-that-is-long-enough-to-be-accepted",
		Section: map[string]any{"Servers": map[string]any{"pacs": map[string]any{
			"Url": l.gateway.URL + "/dicom-web/", "TokenEndpoint": l.gateway.URL + "/token", "ClientId": "orthanc", "ClientSecret": "a-client-secret-of-some-length",
		}}},
	}
	l.sidecar, err = l.fleet.StartSidecar(t.Context(), l.config)
	l.must(err)
	for name, address := range map[string]string{"cloud": l.sidecar.Data.Base + "/pacs/", "pacs": l.gateway.URL + "/pacs/"} {
		entry := fmt.Sprintf(`{"Url": %q, "Username": "orthanc", "Password": "password"}`, address)
		_, err := l.orthanc.Do(t.Context(), http.MethodPut, "/dicom-web/servers/"+name, "application/json", strings.NewReader(entry))
		l.must(err)
	}
	return l
}

func (l *sidecarLab) serve(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	fail := l.fail
	l.mu.Unlock()
	switch {
	case r.URL.Path == "/token":
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token": "token", "token_type": "Bearer", "expires_in": 3600}`)
		return
	case r.Method == http.MethodPost && fail != nil:
		fail(w, r)
		return
	case r.Method == http.MethodGet && l.queryStatus.Load() != 0:
		w.WriteHeader(int(l.queryStatus.Load()))
		return
	}
	body, _ := io.ReadAll(r.Body)
	l.mu.Lock()
	l.received += strings.Count(string(body), "DICM")
	l.mu.Unlock()
	r.Body = io.NopCloser(strings.NewReader(string(body)))
	target, _ := url.Parse(l.archive.Base)
	newOrthancGateway(target).ServeHTTP(w, r)
}

// newOrthancGateway returns a reverse proxy that reuses no connection. Orthanc closes one that has been
// idle for a second, and a POST at that moment would get a 502.
func newOrthancGateway(target *url.URL) http.Handler {
	gateway := httputil.NewSingleHostReverseProxy(target)
	gateway.Transport = &http.Transport{DisableKeepAlives: true}
	return gateway
}

func (l *sidecarLab) failWith(fail http.HandlerFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail = fail
}

func isFull(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	w.WriteHeader(http.StatusInsufficientStorage)
}

// failJob runs a job while the archive is full.
func (l *sidecarLab) failJob(request map[string]any) {
	l.t.Helper()
	l.failWith(isFull)
	defer l.failWith(nil)
	if l.orthanc.Post(l.t.Context(), "/dicom-web/servers/cloud/stow", request, nil) == nil {
		l.t.Fatal("the job has succeeded")
	}
}

func resources(ids ...string) map[string]any { return map[string]any{"Resources": ids} }

// commandLine adds the flags that reach the sidecar and its Orthanc.
func (l *sidecarLab) commandLine(line string) []string {
	return append(strings.Fields(line), "--sidecar="+l.fleet.Dir()+"/sidecar.json", "--orthanc", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile)
}

// run runs a command, and checks its exit code and how many images it has sent.
func (l *sidecarLab) run(line string, code, images int, texts ...string) {
	l.t.Helper()
	l.expectImages(line, images, func() { wantTexts(l.t, runCommand(l.t, "", l.commandLine(line)...), code, texts...) })
}

// expectImages checks how many images the archive gets during a step.
func (l *sidecarLab) expectImages(name string, images int, step func()) {
	l.t.Helper()
	l.mu.Lock()
	l.received = 0
	l.mu.Unlock()
	step()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.received != images {
		l.t.Errorf("%s has sent %d images, want %d", name, l.received, images)
	}
}

// wantList waits for entries such as "STUDY 3 headers".
func (l *sidecarLab) wantList(entries ...string) {
	l.t.Helper()
	slices.Sort(entries)
	waitfor.Success(l.t, waitfor.HangTimeout, func() error {
		var list struct{ Data admin.UnsentList }
		var status struct{ Data diagnosis.Status }
		l.must(l.sidecar.Get(l.t.Context(), "/dicomweb-oauth/unsent", &list))
		l.must(l.sidecar.Get(l.t.Context(), "/dicomweb-oauth/status", &status))
		var got []string
		for _, s := range list.Data.Studies {
			got = append(got, strings.TrimSpace(fmt.Sprint(s.Study, " ", s.Instances, " ", s.Hold)))
		}
		slices.Sort(got)
		if !slices.Equal(got, entries) || len(got) > 0 && status.Data.Status == diagnosis.Healthy {
			return fmt.Errorf("the list is %q, want %q; the status is %s", got, entries, status.Data.Status)
		}
		return nil
	})
}

// restart stops the sidecar, edits its state files, and starts it again.
func (l *sidecarLab) restart(edit func(page string) string) {
	l.t.Helper()
	l.sidecar.Stop()
	editStateFiles(l.t, l.fleet.Dir()+"/sidecar.state", edit)
	l.startAgain()
}

// startAgain starts a stopped sidecar on the same ports.
func (l *sidecarLab) startAgain() {
	l.t.Helper()
	port := func(address string) (number int) {
		fmt.Sscanf(address, "http://127.0.0.1:%d", &number)
		return number
	}
	var err error
	l.sidecar, err = l.fleet.StartSidecarFromFile(l.t.Context(), l.config, l.fleet.Dir()+"/sidecar.json", port(l.sidecar.Data.Base), port(l.sidecar.Base))
	l.must(err)
}

func editStateFiles(t *testing.T, folder string, edit func(string) string) {
	t.Helper()
	files, _ := filepath.Glob(folder + "/*.json")
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, []byte(edit(string(text))), 0o600))
	}
}

func TestResend_WithASidecarSendsExactlyTheListedImages(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	partial, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 3))
	l.must(err)
	foreign := proctest.SyntheticStudy(2, 2)
	whole := l.store(l.orthanc, foreign)
	withheld := l.store(l.orthanc, proctest.SyntheticStudy(3, 2))
	deleted := l.store(l.orthanc, proctest.SyntheticStudy(4, 1))
	tenant := l.store(l.orthanc, proctest.SyntheticStudy(5, 4))
	l.failJob(resources(partial[0].ID, whole, withheld, deleted))
	l.failJob(map[string]any{"Resources": []string{tenant}, "HttpHeaders": map[string]string{"X-Tenant": "canary"}})
	l.restart(func(page string) string {
		if strings.Contains(strings.ToLower(page), "canary") || strings.Contains(page, foreign[0].SOP) {
			t.Errorf("the state has a patient, a UID or a header: %s", page)
		}
		return page
	})
	_, err = l.orthanc.Do(t.Context(), http.MethodDelete, "/studies/"+deleted, "", nil)
	l.must(err)
	l.wantList(partial[0].ParentStudy+" 1", whole+" 2", withheld+" 2", deleted+" 1", tenant+" 4 headers")

	l.run("unsent --details", exitOK, 0, "not in Orthanc")
	l.run("unsent drop --study "+withheld, exitOK, 0, "dropped 1 study")
	l.run("resend --yes", exitFailed, 3, "2 studies have arrived", "1 held study was not sent", "Orthanc no longer has")
	l.run("unsent resend --state held", exitOK, 4)
	l.wantList(deleted + " 1")

	l.must(l.orthanc.AwaitStable(t.Context(), withheld))
	if ids := l.expect("cloud --ids", exitFailed).out; strings.TrimSpace(ids) != partial[0].ParentStudy {
		t.Errorf("verify offers %s, which must not include the dropped study", ids)
	}
	l.failJob(resources(withheld))
	l.run("resend pacs --yes", exitFailed, 0, "1 held study was not sent")
	l.wantList(deleted+" 1", withheld+" 2 cancelled")
	l.run("unsent resend --study "+withheld, exitOK, 2)
}

func TestSend_WithASidecarLeavesOutItsHoldsAndNamesItsArchive(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	tenant := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	ordinary := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.failJob(map[string]any{"Resources": []string{tenant}, "HttpHeaders": map[string]string{"X-Tenant": "other"}})
	l.wantList(tenant + " 2 headers")
	l.must(l.orthanc.AwaitStable(t.Context(), ordinary))
	// The headers of Orthanc's own entry are those of each job of send, so they hold nothing back.
	entry := fmt.Sprintf(`{"Url": %q, "Username": "orthanc", "Password": "password", "HttpHeaders": {"X-Tenant": "own"}}`, l.sidecar.Data.Base+"/pacs/")
	_, err := l.orthanc.Do(t.Context(), http.MethodPut, "/dicom-web/servers/cloud", "application/json", strings.NewReader(entry))
	l.must(err)
	send := func(texts ...string) {
		t.Helper()
		got := runCommand(t, "", "send", "cloud", "--all", "--yes", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile)
		wantTexts(t, got, exitFailed, append(texts, "1 study, held by the sidecar", tenant, l.gateway.URL+"/dicom-web/")...)
	}
	l.failWith(isFull)
	send("0 arrived, 1 failed", "HTTP 507")
	l.failWith(nil)
	send("1 arrived, 0 failed")
	l.wantList(tenant + " 2 headers")
}

func TestResend_WithASidecarAsksAboutWhatMayNotBeWanted(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 4))
	l.must(err)
	l.store(l.archive, proctest.SyntheticStudy(1, 4)[3:])
	incomplete := images[0].ParentStudy
	slow := l.store(l.orthanc, proctest.SyntheticStudy(2, 2))
	certain := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.failJob(resources(images[0].ID, slow, certain))
	l.restart(func(page string) string { // Whether a real upload is read to its end depends on the machine's speed.
		page = regexp.MustCompile(`,"slow_at":"[^"]*"`).ReplaceAllString(page, "")
		page = strings.ReplaceAll(page, `"study":"`+incomplete+`"`, `"incomplete":true,"study":"`+incomplete+`"`)
		return strings.ReplaceAll(page, `"study":"`+slow+`"`, `"slow_at":"2020-01-01T00:00:00Z","study":"`+slow+`"`)
	})
	l.run("resend", exitFailed, 1, "3 images its job may have had only a part", "2 images its job may have been cancelled", "2 studies have not")
	l.run("resend --yes", exitOK, 5)
	l.wantList()
}

func TestResend_WithASidecarAsksAboutACorrectedPatientAndAPausedJob(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	wrong := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	l.failJob(resources(wrong))
	l.store(l.orthanc, withPatient(proctest.SyntheticStudy(1, 2), "corrected"))
	l.run("resend", exitFailed, 0, "under another patient too")
	l.run("unsent drop --all", exitOK, 0)

	study := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	var job struct{ ID, State string }
	submitted := make(chan string, 1)
	l.failWith(func(w http.ResponseWriter, r *http.Request) {
		l.orthanc.Post(t.Context(), "/jobs/"+<-submitted+"/pause", struct{}{}, nil)
		time.Sleep(700 * time.Millisecond) // Orthanc notices the pause after half a second, before the upload counts as slow.
		isFull(w, r)
	})
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", map[string]any{"Resources": []string{study}, "Synchronous": false}, &job))
	submitted <- job.ID
	l.wantList(study + " 1")
	waitfor.Success(t, waitfor.HangTimeout, func() error {
		if l.must(l.orthanc.Get(t.Context(), "/jobs/"+job.ID, &job)); job.State != "Paused" {
			return fmt.Errorf("the job is %s", job.State)
		}
		return nil
	})
	l.failWith(nil)
	l.run("resend", exitFailed, 0, "cancelled or paused")
}

func TestResend_WithASidecarLeavesOutACancelledJob(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	submitted := make(chan string, 1)
	l.failWith(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		l.orthanc.Post(t.Context(), "/jobs/"+<-submitted+"/cancel", struct{}{}, nil)
		w.WriteHeader(http.StatusInsufficientStorage)
	})
	var job struct{ ID, State string }
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", map[string]any{"Resources": []string{study}, "Synchronous": false}, &job))
	submitted <- job.ID
	l.wantList(study + " 2")
	waitfor.Success(t, waitfor.HangTimeout, func() error {
		if l.must(l.orthanc.Get(t.Context(), "/jobs/"+job.ID, &job)); job.State != "Failure" {
			return fmt.Errorf("the job is %s", job.State)
		}
		return nil
	})
	l.failWith(nil)
	l.run("resend --yes", exitFailed, 0, "a job was cancelled")
	l.run("unsent resend --study "+study, exitOK, 2)
	l.wantList()
}

func TestResend_WithASidecarBelievesNoListingOfAnImageThatFailsAgain(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.store(l.archive, proctest.SyntheticStudy(1, 1)) // This stands for an earlier version.
	l.failJob(resources(study))
	l.wantList(study + " 1")
	l.failWith(isFull)
	l.run("resend --yes", exitFailed, 0, "failed again")
	l.wantList(study + " 1")
}

func TestResend_GivesOrthancNothingOfTheSidecarsLogin(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.failJob(resources(study))
	l.wantList(study + " 1")
	otherOrthanc := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if headers, _ := json.Marshal(r.Header); strings.Contains(string(headers), l.config.Token) {
			t.Errorf("%s has the sidecar's token", r.URL)
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer otherOrthanc.Close()
	connection := []string{l.sidecar.Base, "--token-file", l.fleet.Dir() + "/sidecar.token", "--orthanc", otherOrthanc.URL}
	wantTexts(t, runCommand(t, "", append([]string{"resend"}, connection...)...), exitFailed, "Orthanc requires a login")
	wantTexts(t, runCommand(t, "", append([]string{"unsent", "--details"}, connection...)...), exitFailed, "Orthanc requires a login")
	wantTexts(t, runCommand(t, "", append([]string{"unsent", "drop", "--all"}, connection...)...), exitFailed, "nothing was dropped", "Orthanc requires a login")
	l.wantList(study + " 1")
	wantTexts(t, runCommand(t, "", append([]string{"unsent", "drop", "--all", "--force"}, connection...)...), exitOK, "dropped 1 study", "not recorded in Orthanc")
}

func TestResend_WithASidecarReadsItsStudiesInBatches(t *testing.T) {
	t.Parallel()
	const studies = 20
	l := startSidecarLab(t)
	var ids []string
	for number := range studies {
		ids = append(ids, l.store(l.orthanc, proctest.SyntheticStudy(number+1, 1)))
	}
	l.failJob(resources(ids...))
	target, _ := url.Parse(l.orthanc.Base)
	var singleReads atomic.Int64
	relay := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/studies/") {
			singleReads.Add(1)
		}
		newOrthancGateway(target).ServeHTTP(w, r)
	}))
	defer relay.Close()
	wantTexts(t, runCommand(t, "", append(l.commandLine("resend --yes"), "--orthanc", relay.URL)...), exitOK, "20 studies have arrived")
	if got := singleReads.Load(); got > studies { // Each study's record for forward.lua needs one.
		t.Errorf("resend has read single studies %d times", got)
	}
}
