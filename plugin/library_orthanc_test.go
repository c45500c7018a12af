//go:build orthanc && cgo

package main

import (
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

func testExports(t *testing.T, path string) {
	f, err := elf.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	symbols, err := f.DynamicSymbols()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"Initialize", "Finalize", "GetName", "GetVersion"} {
		defined := func(s elf.Symbol) bool {
			return s.Name == "OrthancPlugin"+name && s.Section != elf.SHN_UNDEF && elf.ST_BIND(s.Info) == elf.STB_GLOBAL
		}
		if !slices.ContainsFunc(symbols, defined) {
			t.Errorf("the library lacks OrthancPlugin%s", name)
		}
	}
}

// dicomWebSettings returns the settings of Orthanc's DICOMweb plugin with the given OAuth section,
// and with an operator's server that ours replaces.
func dicomWebSettings(section map[string]any) map[string]any {
	return map[string]any{"DicomWeb": map[string]any{
		"Servers": map[string]any{"pacs": []string{"http://old.example/", "u", "canary-old"}},
		"OAuth":   section,
	}}
}

func oauthSection(r *fakeRemote) map[string]any {
	return map[string]any{"Servers": []any{map[string]any{
		"Name": "pacs", "Url": r.URL + "/dicom-web", "TokenEndpoint": r.URL + "/token",
		"ClientId": "orthanc", "ClientSecret": "canary-secret-of-some-length",
	}}}
}

// twoServerSection extends oauthSection by a server that uses the optional settings.
func twoServerSection(r *fakeRemote) map[string]any {
	s := oauthSection(r)
	s["Servers"] = append(s["Servers"].([]any), map[string]any{
		"Name": "my other pacs", "Url": r.URL + "/dicom-web", "TokenEndpoint": r.URL + "/token",
		"ClientId": "orthanc", "ClientSecret": "canary-secret-of-some-length",
		"HasDelete": true, "ChunkedTransfers": false, "Timeout": 77, "HttpHeaders": map[string]string{"X-Key": "canary-key"},
	})
	return s
}

// testServerOptionsRegistered checks that Orthanc stores a server's options and returns them
// unchanged.
func testServerOptionsRegistered(t *testing.T, library string) {
	p := startOrthanc(t, library, dicomWebSettings(twoServerSection(newFakeRemote(t))))
	var a testResponse
	var found map[string]map[string]any
	eventually(t, func() (err error) { // The servers are registered one after the other.
		if a, err = p.call(t, http.MethodGet, "/dicom-web/servers?expand", ""); err != nil {
			return err
		}
		found = nil
		if err := json.Unmarshal([]byte(a.body), &found); err != nil || found["my other pacs"] == nil {
			return fmt.Errorf("%s, %w", a.body, err)
		}
		return p.checkQuery(t)
	})
	s := found["my other pacs"]
	if s["HasDelete"] != "1" || s["ChunkedTransfers"] != "0" || s["Timeout"] != 77.0 || strings.Contains(a.body, "canary") {
		t.Errorf("registered: %s", a.body)
	}
	if found["pacs"]["HasDelete"] != nil {
		t.Errorf("pacs: %v", found["pacs"])
	}
	got, err := p.call(t, http.MethodPost, "/dicom-web/servers/my%20other%20pacs/get", `{"Uri": "/studies"}`)
	if err != nil || got.status != http.StatusOK {
		t.Errorf("a request by Orthanc: %d %s, %v", got.status, got.body, err)
	}
	if n := strings.Count(p.logText(), "DICOMweb servers registered"); n > 2 {
		t.Errorf("registered %d times; it does not read back as it was put", n)
	}
	p.stopCleanly(t)
}

// testReload checks that a reload reads the configuration file, which Orthanc itself reads only at
// its start.
func testReload(t *testing.T, library string) {
	r := newFakeRemote(t)
	p := startOrthanc(t, library, dicomWebSettings(oauthSection(r)))
	eventually(t, func() error { return p.checkQuery(t) })
	hung := p.startHangingRequest(t, r)
	conf := twoServerSection(r)
	conf["Servers"] = conf["Servers"].([]any)[1:]
	p.updateConfig(t, dicomWebSettings(conf))
	a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/reload", "")
	if err != nil || a.status != http.StatusOK || !strings.Contains(a.body, "added: my other pacs; removed: pacs") {
		t.Fatalf("reload: %d %s, %v", a.status, a.body, err)
	}
	got, err := p.call(t, http.MethodPost, "/dicom-web/servers/my%20other%20pacs/get", `{"Uri": "/studies"}`)
	if err != nil || got.status != http.StatusOK {
		t.Errorf("the added server: %d %s, %v", got.status, got.body, err)
	}
	if p.checkQuery(t) == nil {
		t.Error("the removed server still answers")
	}
	select {
	case <-hung:
		t.Error("the transfer of the removed server was cut")
	default:
	}
	p.updateConfig(t, map[string]any{"HttpProxy": "proxy:1"})
	refused, err := p.call(t, http.MethodPost, "/dicomweb-oauth/reload", "")
	if err != nil || refused.status != http.StatusConflict || !strings.Contains(refused.body, "needs a restart: HttpProxy") {
		t.Errorf("reload: %d %s, %v", refused.status, refused.body, err)
	}
	p.stopCleanly(t)
}

func testResetsAndStop(t *testing.T, plugin string) {
	r := newFakeRemote(t)
	p := startOrthanc(t, plugin, dicomWebSettings(oauthSection(r)))
	eventually(t, func() error { return p.checkQuery(t) })
	for range 3 {
		p.reset(t)
		eventually(t, func() error { return p.checkQuery(t) })
	}
	checkAdminRoutes(t, p)

	hung := p.startHangingRequest(t, r)
	p.stopCleanly(t)
	<-hung
	if log := p.logText(); strings.Contains(log, "canary") {
		t.Error("a secret stands in Orthanc's log")
	} else if !strings.Contains(log, "is also an OAuth server") {
		t.Error("the log does not say that a configured server was replaced")
	}
}

func checkAdminRoutes(t *testing.T, p *orthancProcess) {
	for path, want := range map[string]int{
		"/dicomweb-oauth/live": 200, "/dicomweb-oauth/status": 200, "/plugins/oauth/status": 200,
		"/dicomweb-oauth/servers": 200, "/dicomweb-oauth/metrics": 200, "/plugins/oauth/metrics": 200,
		"/dicomweb-oauth/ui/": 200, "/dicomweb-oauth/ui/page.js": 200, "/dicomweb-oauth/ui": 200,
		"/dicomweb-oauth/nothing": 404, "/dicomweb-oauth/servers/pacs/test": 405,
	} {
		a, err := p.call(t, http.MethodGet, path, "")
		if err != nil || a.status != want {
			t.Errorf("GET %s: %d, %v, want %d", path, a.status, err, want)
		}
		if strings.Contains(a.body, "canary") {
			t.Errorf("GET %s shows a secret", path)
		}
		checkHeaders(t, path, a)
	}
	unknown, err := p.call(t, http.MethodPost, "/dicomweb-oauth/servers/none/test", "")
	if err != nil || unknown.status != http.StatusNotFound {
		t.Errorf("test of an unknown server: %d, %v", unknown.status, err)
	}
	checkHeaders(t, "/dicomweb-oauth/servers/none/test", unknown)
	test, err := p.call(t, http.MethodPost, "/dicomweb-oauth/servers/pacs/test", "")
	if err != nil || test.status != http.StatusOK || !strings.Contains(test.body, `"token_acquired"`) {
		t.Errorf("test: %d %s, %v", test.status, test.body, err)
	}
	checkRelay(t, p)
	metrics, err := p.call(t, http.MethodGet, "/tools/metrics-prometheus", "")
	if err != nil || !strings.Contains(metrics.body, "orthanc_oauth_valid_tokens 1") {
		t.Errorf("Orthanc's own metrics lack our gauges (%v)", err)
	}
	plugins, err := p.call(t, http.MethodGet, "/plugins/dicomweb-oauth", "")
	if err != nil || !strings.Contains(plugins.body, `"dicomweb-oauth"`) || !strings.Contains(plugins.body, `"../dicomweb-oauth/ui/index.html"`) {
		t.Errorf("plugin: %s, %v", plugins.body, err)
	}
}

// checkRelay checks that the Python plugin's route responds, with the archive's status.
func checkRelay(t *testing.T, p *orthancProcess) {
	t.Helper()
	for _, c := range []struct {
		method, path string
		status       int
	}{
		{http.MethodGet, "pacs/studies", http.StatusOK},
		{http.MethodPost, "pacs/studies", http.StatusOK},
		{http.MethodPost, "pacs/stow", http.StatusOK},
		{http.MethodGet, "pacs/nothing", http.StatusNotFound},
		{http.MethodPost, "none/studies", http.StatusNotFound},
	} {
		a, err := p.call(t, c.method, relayRoot+c.path, strings.Repeat("x", 1<<20))
		if err != nil || a.status != c.status || c.status == http.StatusOK && a.body != "[]" {
			t.Errorf("%s %s: %d %.200s, %v", c.method, c.path, a.status, a.body, err)
		}
	}
}

// checkHeaders checks for two things that reverse proxies reject: a duplicate header, and a body
// without a Content-Type.
func checkHeaders(t *testing.T, path string, a testResponse) {
	t.Helper()
	for name, values := range a.header {
		if len(values) != 1 {
			t.Errorf("%s, %d: %s: %q", path, a.status, name, values)
		}
	}
	if kind := a.header.Get("Content-Type"); (kind != "") != (a.body != "") {
		t.Errorf("%s, %d: type %q of a body of %d bytes", path, a.status, kind, len(a.body))
	}
}

func testBadConfiguration(t *testing.T, plugin string) {
	bad := oauthSection(newFakeRemote(t))
	bad["Servres"] = bad["Servers"]
	delete(bad, "Servers")
	p, err := tryStartOrthanc(t, plugin, dicomWebSettings(bad))
	if _, ended := errors.AsType[*proctest.ExitedError](err); !ended || p.ExitCode() == 0 {
		t.Fatalf("on a bad configuration Orthanc is %s: %v", p.State(), err)
	}
	log := p.logText()
	if n := strings.Count(log, "dicomweb-oauth: "); n != 1 || !strings.Contains(log, "Servres") {
		t.Errorf("%d lines of ours, want one that names the key", n)
	}
	if strings.Contains(log, "canary") {
		t.Error("a secret stands in Orthanc's log")
	}
}

// testIdle checks that Orthanc starts if the plugin is not configured or is disabled, and that only
// the live and status routes show that the library is loaded.
func testIdle(t *testing.T, library string) {
	off := map[string]any{"Enable": false, "Servers": "what is off may be wrong"}
	for name, settings := range map[string]map[string]any{
		"no section":         {"DicomWeb": map[string]any{"Enable": true}},
		"DicomWeb.OAuth off": dicomWebSettings(off),
		"DicomWebOAuth off":  {"DicomWebOAuth": off},
	} {
		t.Run(name, func(t *testing.T) {
			p := startOrthanc(t, library, settings)
			for path, want := range map[string]int{
				"/dicomweb-oauth/live": 200, "/dicomweb-oauth/status": 200, "/plugins/oauth/status": 200,
				"/dicomweb-oauth/servers": 404, "/plugins/oauth/metrics": 404,
			} {
				a, err := p.call(t, http.MethodGet, path, "")
				if err != nil || a.status != want || (want == 200) != strings.Contains(a.body, `"status":"idle"`) {
					t.Errorf("GET %s: %d %s, %v", path, a.status, a.body, err)
				}
				if want == 200 { // The other responses come from Orthanc itself.
					checkHeaders(t, path, a)
				}
			}
			servers, err := p.call(t, http.MethodGet, "/dicom-web/servers?expand", "")
			if err != nil || strings.Contains(servers.body, userPrefix) {
				t.Errorf("DICOMweb servers %s, %v", servers.body, err)
			}
			if ports := listeningAddrs(t, p.Pid); len(ports) != 1 {
				t.Errorf("listens at %v, want Orthanc's own port only", ports)
			}
			p.stopCleanly(t)
			if n := strings.Count(p.logText(), logPrefix); n != 1 {
				t.Errorf("%d lines of ours in the log, want one", n)
			}
		})
	}
	t.Run("until a reset finds a section", func(t *testing.T) {
		r := newFakeRemote(t)
		p := startOrthanc(t, library, dicomWebSettings(off))
		p.updateConfig(t, dicomWebSettings(oauthSection(r)))
		if a, err := p.call(t, http.MethodPost, "/tools/reset", ""); err != nil || a.status != http.StatusOK {
			t.Fatalf("reset: %d, %v", a.status, err)
		}
		eventually(t, func() error { // A query during the reset may never get a response; see pollTimeout.
			_, err := p.registeredUser(t)
			return err
		})
		eventually(t, func() error { return p.checkQuery(t) })
		p.stopCleanly(t)
	})
}

// testSecondCopy loads two copies of the library, as happens if the package is installed after the
// library was copied by hand. Orthanc would refuse to start if both had the same plugin name.
func testSecondCopy(t *testing.T, library string) {
	byHand := filepath.Join(t.TempDir(), "byhand.so")
	content, err := os.ReadFile(library)
	if err == nil {
		err = os.WriteFile(byHand, content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	p := startOrthanc(t, library, map[string]any{
		"DicomWebOAuth": oauthSection(newFakeRemote(t)), "Plugins": []string{byHand, proctest.FindTools().DicomWeb, library},
	})
	eventually(t, func() error { return p.checkQuery(t) })
	p.reset(t)
	eventually(t, func() error { return p.checkQuery(t) })
	p.stopCleanly(t)
	warning := "already loaded from " + byHand + ", so the copy " + library + " is ignored; delete one of the two files"
	if n := strings.Count(p.logText(), warning); n != 2 {
		t.Errorf("said %d times, want once a start: %s", n, warning)
	}
}

// testRateLimit checks that rate-limited requests get 503. Orthanc does not support status 429 and
// would log an error each time.
func testRateLimit(t *testing.T, plugin string) {
	conf := oauthSection(newFakeRemote(t))
	conf["RateLimitRequests"], conf["RateLimitWindowSeconds"] = 1, 3600
	p := startOrthanc(t, plugin, dicomWebSettings(conf))
	eventually(t, func() error { return p.checkQuery(t) })
	logOffset := len(p.logText()) // Orthanc logs an error for each query before the server is registered
	statusCounts := map[int]int{}
	for range 20 {
		a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
		if err != nil {
			t.Fatal(err)
		}
		if a.status == http.StatusServiceUnavailable && !strings.Contains(a.body, "too many requests") {
			t.Errorf("503 says %s", a.body)
		}
		statusCounts[a.status]++
	}
	if statusCounts[http.StatusOK] != 1 || statusCounts[http.StatusServiceUnavailable] != 19 {
		t.Errorf("answers %v", statusCounts)
	}
	p.stopCleanly(t)
	warned := 0
	for line := range strings.Lines(p.logText()[logOffset:]) {
		if strings.Contains(line, "they exceed RateLimitRequests") {
			warned++
		}
		if strings.HasPrefix(line, "E") {
			t.Errorf("Orthanc logs an error: %s", line)
		}
	}
	if warned != 1 {
		t.Errorf("warned %d times, want once", warned)
	}
}

// awaitRegistration waits until the log, from the given offset on, says that the registration has
// settled. A job would fail if its server were missing for a moment.
func (p *orthancProcess) awaitRegistration(t *testing.T, from int) {
	t.Helper()
	eventually(t, func() error {
		if !strings.Contains(p.logText()[from:], "DICOMweb servers registered") {
			return errors.New("the servers are not registered")
		}
		return nil
	})
}

// skipUnlessJobsListResources skips the test if the DICOMweb plugin is older than version
// 1.minMinorVersion, because its jobs then do not list the resources that they send.
func (p *orthancProcess) skipUnlessJobsListResources(t *testing.T, minMinorVersion int) {
	t.Helper()
	if minor := p.dicomWebMinorVersion(t); minor < minMinorVersion {
		testenv.NeedsNewerOrthanc(t, "the jobs of DICOMweb plugin 1."+strconv.Itoa(minor)+" do not list what they send")
	}
}

func (p *orthancProcess) dicomWebMinorVersion(t *testing.T) int {
	t.Helper()
	var web struct{ Version string }
	if a, err := p.call(t, http.MethodGet, "/plugins/dicom-web", ""); err != nil || json.Unmarshal([]byte(a.body), &web) != nil {
		t.Fatalf("%s, %v", a.body, err)
	}
	minor, _ := strconv.Atoi(strings.TrimPrefix(web.Version, "1."))
	return minor
}

// sendNewStudy creates a study, submits a job that sends the given instances and that study, and
// returns the path of the job.
func (p *orthancProcess) sendNewStudy(t *testing.T, server, patient string, instances ...string) (job string) {
	t.Helper()
	_, study := p.createStudy(t, patient)
	a, err := p.call(t, http.MethodPost, "/dicom-web/servers/"+url.PathEscape(server)+"/stow", `{"Synchronous": false, "Resources": `+string(encodeJSON(append(instances, study)))+`}`)
	var submitted struct{ ID string }
	if err != nil || a.status != http.StatusOK || json.Unmarshal([]byte(a.body), &submitted) != nil {
		t.Fatalf("%+v, %v", a, err)
	}
	return "/jobs/" + submitted.ID
}

// createStudy makes Orthanc create a study with one instance.
func (p *orthancProcess) createStudy(t *testing.T, patient string) (instance, study string) {
	t.Helper()
	var made struct{ ID, ParentStudy string }
	a, err := p.call(t, http.MethodPost, "/tools/create-dicom", `{"Tags": {"PatientID": "`+patient+`"}}`)
	if err != nil || json.Unmarshal([]byte(a.body), &made) != nil {
		t.Fatalf("%s, %v", a.body, err)
	}
	return made.ID, made.ParentStudy
}

// unsentCountIs returns a check that exactly n studies are waiting to be resent.
func (p *orthancProcess) unsentCountIs(t *testing.T, n int) func() error {
	return func() error {
		var status struct{ Data struct{ Unsent int } }
		a, err := p.call(t, http.MethodGet, "/dicomweb-oauth/status", "")
		if err != nil || json.Unmarshal([]byte(a.body), &status) != nil || status.Data.Unsent != n {
			return fmt.Errorf("%d wait, want %d: %s, %w", status.Data.Unsent, n, a.body, err)
		}
		return nil
	}
}

// testUnsent checks that a study that the archive did not store can be resent after a reset, when
// Orthanc no longer knows the job. A single instance in the same job is resent too.
func testUnsent(t *testing.T, plugin string) {
	var isFull atomic.Bool
	var stored atomic.Int64
	isFull.Store(true)
	r := newFakeRemote(t)
	archive := r.Config.Handler
	r.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		switch {
		case req.Method != http.MethodPost || req.URL.Path == "/token":
			archive.ServeHTTP(w, req)
		case isFull.Load():
			w.WriteHeader(http.StatusInsufficientStorage)
		default:
			upload, _ := io.ReadAll(req.Body)
			n := strings.Count(string(upload), "DICM")
			stored.Add(int64(n))
			w.Header().Set("Content-Type", "application/dicom+json")
			_, _ = io.WriteString(w, `{"00081199": {"vr": "SQ", "Value": [`+strings.Repeat(`,{"00081155": {"vr": "UI", "Value": ["1.2.3"]}}`, n)[1:]+`]}}`)
		}
	})
	p := startOrthanc(t, plugin, dicomWebSettings(twoServerSection(r)))
	p.awaitRegistration(t, 0)
	p.skipUnlessJobsListResources(t, 18) // From 1.18 on, failed jobs list their resources.
	single, _ := p.createStudy(t, "Q")
	p.sendNewStudy(t, "my other pacs", "P", single)
	eventually(t, p.unsentCountIs(t, 2))
	logged := len(p.logText())
	p.reset(t)
	eventually(t, p.unsentCountIs(t, 2))
	isFull.Store(false)
	p.awaitRegistration(t, logged)
	if a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/resend", ""); err != nil || !strings.Contains(a.body, `"sent":2`) {
		t.Errorf("%+v, %v", a, err)
	}
	eventually(t, p.unsentCountIs(t, 0))
	eventually(t, func() error {
		if n := stored.Load(); n != 2 {
			return fmt.Errorf("%d instances stored, want 2", n)
		}
		return nil
	})
	p.stopCleanly(t)
}

// testStopWithOpenJobs checks that Orthanc exits cleanly while jobs are running and pending, and
// that after a restart exactly the undelivered studies are listed as unsent.
func testStopWithOpenJobs(t *testing.T, plugin string) {
	const studies = 12 // more jobs than can fail on their own while Orthanc stops
	var uploads atomic.Int64
	r := newFakeRemote(t)
	archive := r.Config.Handler
	r.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodPost || req.URL.Path == "/token" {
			archive.ServeHTTP(w, req)
			return
		}
		_, _ = io.Copy(io.Discard, req.Body)
		if uploads.Add(1) > 1 {
			<-req.Context().Done()
			return
		}
		w.Header().Set("Content-Type", "application/dicom+json")
		_, _ = io.WriteString(w, `{"00081199": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": ["1.2.3"]}}]}}`)
	})
	conf := dicomWebSettings(oauthSection(r))
	conf["StorageDirectory"] = t.TempDir()
	conf["IndexDirectory"] = conf["StorageDirectory"]
	p := startOrthanc(t, plugin, conf)
	p.awaitRegistration(t, 0)
	p.skipUnlessJobsListResources(t, 23)
	for i := range studies {
		p.sendNewStudy(t, "pacs", strconv.Itoa(i))
	}
	eventually(t, func() error { // Wait for the first upload. Its job notices the success up to half a second later.
		if a, err := p.call(t, http.MethodGet, "/dicomweb-oauth/metrics", ""); err != nil || !strings.Contains(a.body, `requests_total{endpoint="dicomweb",method="POST",status="200"} 1`) {
			return fmt.Errorf("%s, %w", a.body, err)
		}
		return nil
	})
	p.stopCleanly(t)
	p = startOrthanc(t, plugin, conf)
	eventually(t, p.unsentCountIs(t, studies-1))
	p.stopCleanly(t)
}

// testResubmittedJob checks that a study stays listed as unsent, once, after a user has resubmitted
// its job. A resubmitted job sends nothing.
func testResubmittedJob(t *testing.T, plugin string) {
	var uploads atomic.Int64
	r := newFakeRemote(t)
	archive := r.Config.Handler
	r.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodPost || req.URL.Path == "/token" {
			archive.ServeHTTP(w, req)
			return
		}
		_, _ = io.Copy(io.Discard, req.Body)
		switch uploads.Add(1) {
		case 1:
			w.WriteHeader(http.StatusInsufficientStorage)
		case 2:
			w.Header().Set("Content-Type", "application/dicom+json")
			_, _ = io.WriteString(w, `{"00081199": {"vr": "SQ", "Value": []}}`)
		default:
			<-req.Context().Done()
		}
	})
	conf := dicomWebSettings(oauthSection(r))
	conf["ConcurrentJobs"] = 1
	p := startOrthanc(t, plugin, conf)
	p.awaitRegistration(t, 0)
	p.skipUnlessJobsListResources(t, 23)
	awaitState := func(job, state string) {
		t.Helper()
		eventually(t, func() error {
			var current struct{ State string }
			if err := p.Get(t.Context(), job, &current); err != nil || current.State != state {
				return fmt.Errorf("%s, want %s: %w", current.State, state, err)
			}
			return nil
		})
	}
	post := func(path string) {
		t.Helper()
		if a, err := p.call(t, http.MethodPost, path, "{}"); err != nil || a.status != http.StatusOK {
			t.Fatalf("%+v, %v", a, err)
		}
	}
	failed := p.sendNewStudy(t, "pacs", "resubmitted")
	eventually(t, p.unsentCountIs(t, 1))
	post(failed + "/resubmit")
	awaitState(failed, failure)
	eventually(t, p.unsentCountIs(t, 1))
	p.stopCleanly(t)
}

func TestLibrary(t *testing.T) {
	t.Parallel()
	path := libraryPath(t)
	run := func(name string, test func(*testing.T, string)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, path)
		})
	}
	run("limits requests without an error of Orthanc's", testRateLimit)
	run("exports the four functions", testExports)
	run("serves through resets until SIGTERM", testResetsAndStop)
	run("registers what a server can have", testServerOptionsRegistered)
	run("takes a changed configuration", testReload)
	run("is no cause for a warning, whoever is loaded first", testNoWarnings)
	run("works beside Debian's other plugins", testWithOtherPlugins)
	run("stays idle without a section or switched off", testIdle)
	run("leaves the work to a copy that is loaded already", testSecondCopy)
	run("sends again what did not arrive", testUnsent)
	run("is not misled by jobs that are resubmitted", testResubmittedJob)
	run("ends properly while jobs run and wait", testStopWithOpenJobs)
	run("refuses a bad configuration", testBadConfiguration)
}
