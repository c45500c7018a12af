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

// dicomWeb is the configuration of Orthanc's DICOMweb plugin with our section in
// it, and with a server of the operator's own that ours replaces.
func dicomWeb(section map[string]any) map[string]any {
	return map[string]any{"DicomWeb": map[string]any{
		"Servers": map[string]any{"pacs": []string{"http://old.example/", "u", "canary-old"}},
		"OAuth":   section,
	}}
}

func section(r *remote) map[string]any {
	return map[string]any{"Servers": []any{map[string]any{
		"Name": "pacs", "Url": r.URL + "/dicom-web", "TokenEndpoint": r.URL + "/token",
		"ClientId": "orthanc", "ClientSecret": "canary-secret-of-some-length",
	}}}
}

// twoServers is section with a server that has more keys.
func twoServers(r *remote) map[string]any {
	s := section(r)
	s["Servers"] = append(s["Servers"].([]any), map[string]any{
		"Name": "my other pacs", "Url": r.URL + "/dicom-web", "TokenEndpoint": r.URL + "/token",
		"ClientId": "orthanc", "ClientSecret": "canary-secret-of-some-length",
		"HasDelete": true, "ChunkedTransfers": false, "Timeout": 77, "HttpHeaders": map[string]string{"X-Key": "canary-key"},
	})
	return s
}

// testRegistered: Orthanc gives back what a server can have, and keeps it.
func testRegistered(t *testing.T, library string) {
	p := start(t, library, dicomWeb(twoServers(newRemote(t))))
	var a answer
	var found map[string]map[string]any
	eventually(t, func() (err error) { // they are put one after the other
		if a, err = p.call(t, http.MethodGet, "/dicom-web/servers?expand", ""); err != nil {
			return err
		}
		found = nil
		if err := json.Unmarshal([]byte(a.body), &found); err != nil || found["my other pacs"] == nil {
			return fmt.Errorf("%s, %w", a.body, err)
		}
		return p.works(t)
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
	if n := strings.Count(p.logged(), "DICOMweb servers registered"); n > 2 {
		t.Errorf("registered %d times; it does not read back as it was put", n)
	}
	p.stops(t)
}

// testReload: Orthanc itself remembers the file as it was when it started.
func testReload(t *testing.T, library string) {
	r := newRemote(t)
	p := start(t, library, dicomWeb(section(r)))
	eventually(t, func() error { return p.works(t) })
	hung := p.hang(t, r)
	conf := twoServers(r)
	conf["Servers"] = conf["Servers"].([]any)[1:]
	p.configure(t, dicomWeb(conf))
	a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/reload", "")
	if err != nil || a.status != http.StatusOK || !strings.Contains(a.body, "added: my other pacs; removed: pacs") {
		t.Fatalf("reload: %d %s, %v", a.status, a.body, err)
	}
	got, err := p.call(t, http.MethodPost, "/dicom-web/servers/my%20other%20pacs/get", `{"Uri": "/studies"}`)
	if err != nil || got.status != http.StatusOK {
		t.Errorf("the added server: %d %s, %v", got.status, got.body, err)
	}
	if p.works(t) == nil {
		t.Error("the removed server still answers")
	}
	select {
	case <-hung:
		t.Error("the transfer of the removed server was cut")
	default:
	}
	p.configure(t, map[string]any{"HttpProxy": "proxy:1"})
	refused, err := p.call(t, http.MethodPost, "/dicomweb-oauth/reload", "")
	if err != nil || refused.status != http.StatusConflict || !strings.Contains(refused.body, "needs a restart: HttpProxy") {
		t.Errorf("reload: %d %s, %v", refused.status, refused.body, err)
	}
	p.stops(t)
}

func testLife(t *testing.T, plugin string) {
	r := newRemote(t)
	p := start(t, plugin, dicomWeb(section(r)))
	eventually(t, func() error { return p.works(t) })
	for range 3 {
		p.reset(t)
		eventually(t, func() error { return p.works(t) })
	}
	testRoutes(t, p)

	hung := p.hang(t, r)
	p.stops(t)
	<-hung
	if log := p.logged(); strings.Contains(log, "canary") {
		t.Error("a secret stands in Orthanc's log")
	} else if !strings.Contains(log, "OAuth server as well") {
		t.Error("the log does not say that a configured server was replaced")
	}
}

func testRoutes(t *testing.T, p *process) {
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
		testHeaders(t, path, a)
	}
	unknown, err := p.call(t, http.MethodPost, "/dicomweb-oauth/servers/none/test", "")
	if err != nil || unknown.status != http.StatusNotFound {
		t.Errorf("test of an unknown server: %d, %v", unknown.status, err)
	}
	testHeaders(t, "/dicomweb-oauth/servers/none/test", unknown)
	test, err := p.call(t, http.MethodPost, "/dicomweb-oauth/servers/pacs/test", "")
	if err != nil || test.status != http.StatusOK || !strings.Contains(test.body, `"token_acquired"`) {
		t.Errorf("test: %d %s, %v", test.status, test.body, err)
	}
	testRelay(t, p)
	metrics, err := p.call(t, http.MethodGet, "/tools/metrics-prometheus", "")
	if err != nil || !strings.Contains(metrics.body, "orthanc_oauth_valid_tokens 1") {
		t.Errorf("Orthanc's own metrics lack our gauges (%v)", err)
	}
	plugins, err := p.call(t, http.MethodGet, "/plugins/dicomweb-oauth", "")
	if err != nil || !strings.Contains(plugins.body, `"dicomweb-oauth"`) || !strings.Contains(plugins.body, `"../dicomweb-oauth/ui/index.html"`) {
		t.Errorf("plugin: %s, %v", plugins.body, err)
	}
}

// testRelay: the Python plugin's data path answers, with the true status.
func testRelay(t *testing.T, p *process) {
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

// testHeaders looks for what proxies object to: a header that is there twice, and
// a body without a type.
func testHeaders(t *testing.T, path string, a answer) {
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
	bad := section(newRemote(t))
	bad["Servres"] = bad["Servers"]
	delete(bad, "Servers")
	p, err := launch(t, plugin, dicomWeb(bad))
	if _, ended := errors.AsType[*proctest.EndedError](err); !ended || p.ExitCode() == 0 {
		t.Fatalf("on a bad configuration Orthanc is %s: %v", p.State(), err)
	}
	log := p.logged()
	if n := strings.Count(log, "dicomweb-oauth: "); n != 1 || !strings.Contains(log, "Servres") {
		t.Errorf("%d lines of ours, want one that names the key", n)
	}
	if strings.Contains(log, "canary") {
		t.Error("a secret stands in Orthanc's log")
	}
}

// testIdle holds what an Orthanc does that has the library and nothing for it to
// do: it starts, and is as if the library were not there but for two answers.
func testIdle(t *testing.T, library string) {
	off := map[string]any{"Enable": false, "Servers": "what is off may be wrong"}
	for name, settings := range map[string]map[string]any{
		"no section":         {"DicomWeb": map[string]any{"Enable": true}},
		"DicomWeb.OAuth off": dicomWeb(off),
		"DicomWebOAuth off":  {"DicomWebOAuth": off},
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t, library, settings)
			for path, want := range map[string]int{
				"/dicomweb-oauth/live": 200, "/dicomweb-oauth/status": 200, "/plugins/oauth/status": 200,
				"/dicomweb-oauth/servers": 404, "/plugins/oauth/metrics": 404,
			} {
				a, err := p.call(t, http.MethodGet, path, "")
				if err != nil || a.status != want || (want == 200) != strings.Contains(a.body, `"status":"idle"`) {
					t.Errorf("GET %s: %d %s, %v", path, a.status, a.body, err)
				}
				if want == 200 { // the others are Orthanc's own
					testHeaders(t, path, a)
				}
			}
			servers, err := p.call(t, http.MethodGet, "/dicom-web/servers?expand", "")
			if err != nil || strings.Contains(servers.body, userPrefix) {
				t.Errorf("DICOMweb servers %s, %v", servers.body, err)
			}
			if ports := listening(t, p.Pid); len(ports) != 1 {
				t.Errorf("listens at %v, want Orthanc's own port only", ports)
			}
			p.stops(t)
			if n := strings.Count(p.logged(), logName); n != 1 {
				t.Errorf("%d lines of ours in the log, want one", n)
			}
		})
	}
	t.Run("until a reset finds a section", func(t *testing.T) {
		r := newRemote(t)
		p := start(t, library, dicomWeb(off))
		p.configure(t, dicomWeb(section(r)))
		if a, err := p.call(t, http.MethodPost, "/tools/reset", ""); err != nil || a.status != http.StatusOK {
			t.Fatalf("reset: %d, %v", a.status, err)
		}
		eventually(t, func() error { return p.works(t) })
		p.stops(t)
	})
}

// testTwice: Orthanc does not start with two plugins of one name, as when a package comes
// beside a library that was copied by hand.
func testTwice(t *testing.T, library string) {
	byHand := filepath.Join(t.TempDir(), "byhand.so")
	content, err := os.ReadFile(library)
	if err == nil {
		err = os.WriteFile(byHand, content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	p := start(t, library, map[string]any{
		"DicomWebOAuth": section(newRemote(t)), "Plugins": []string{byHand, proctest.Find().DicomWeb, library},
	})
	eventually(t, func() error { return p.works(t) })
	p.reset(t)
	eventually(t, func() error { return p.works(t) })
	p.stops(t)
	said := "loaded already from " + byHand + "; this copy stays idle, delete one of them: " + library
	if n := strings.Count(p.logged(), said); n != 2 {
		t.Errorf("said %d times, want once a start: %s", n, said)
	}
}

// testLimit: Orthanc has no name for 429, and logs an error for each try.
func testLimit(t *testing.T, plugin string) {
	conf := section(newRemote(t))
	conf["RateLimitRequests"], conf["RateLimitWindowSeconds"] = 1, 3600
	p := start(t, plugin, dicomWeb(conf))
	eventually(t, func() error { return p.works(t) })
	begun := len(p.logged()) // Orthanc logs an error for each query before the server is registered
	answers := map[int]int{}
	for range 20 {
		a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
		if err != nil {
			t.Fatal(err)
		}
		if a.status == http.StatusServiceUnavailable && !strings.Contains(a.body, "too many requests") {
			t.Errorf("503 says %s", a.body)
		}
		answers[a.status]++
	}
	if answers[http.StatusOK] != 1 || answers[http.StatusServiceUnavailable] != 19 {
		t.Errorf("answers %v", answers)
	}
	p.stops(t)
	warned := 0
	for line := range strings.Lines(p.logged()[begun:]) {
		if strings.Contains(line, "too many POST requests") {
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

// settles waits until all servers are registered for good, by the log from an offset on. A job
// fails if its server is missing for a moment.
func (p *process) settles(t *testing.T, from int) {
	t.Helper()
	eventually(t, func() error {
		if !strings.Contains(p.logged()[from:], "DICOMweb servers registered") {
			return errors.New("the servers are not registered")
		}
		return nil
	})
}

// needsJobsThatTell skips the test unless the DICOMweb plugin is one whose jobs say what they send.
func (p *process) needsJobsThatTell(t *testing.T, since int) {
	t.Helper()
	var web struct{ Version string }
	if a, err := p.call(t, http.MethodGet, "/plugins/dicom-web", ""); err != nil || json.Unmarshal([]byte(a.body), &web) != nil {
		t.Fatalf("%s, %v", a.body, err)
	}
	if minor, _ := strconv.Atoi(strings.TrimPrefix(web.Version, "1.")); minor < since {
		t.Skipf("the jobs of version %s of the DICOMweb plugin do not say what they send", web.Version)
	}
}

// sends has Orthanc send a study that is made up, after some instances, and returns the path of
// the job.
func (p *process) sends(t *testing.T, server, patient string, instances ...string) (job string) {
	t.Helper()
	_, study := p.makes(t, patient)
	a, err := p.call(t, http.MethodPost, "/dicom-web/servers/"+url.PathEscape(server)+"/stow", `{"Synchronous": false, "Resources": `+string(encode(append(instances, study)))+`}`)
	var begun struct{ ID string }
	if err != nil || a.status != http.StatusOK || json.Unmarshal([]byte(a.body), &begun) != nil {
		t.Fatalf("%+v, %v", a, err)
	}
	return "/jobs/" + begun.ID
}

// makes has Orthanc make a study of one instance.
func (p *process) makes(t *testing.T, patient string) (instance, study string) {
	t.Helper()
	var made struct{ ID, ParentStudy string }
	a, err := p.call(t, http.MethodPost, "/tools/create-dicom", `{"Tags": {"PatientID": "`+patient+`"}}`)
	if err != nil || json.Unmarshal([]byte(a.body), &made) != nil {
		t.Fatalf("%s, %v", a.body, err)
	}
	return made.ID, made.ParentStudy
}

// waits returns a check of how many jobs have failed and are to be sent again.
func (p *process) waits(t *testing.T, n int) func() error {
	return func() error {
		var status struct{ Data struct{ Unsent int } }
		a, err := p.call(t, http.MethodGet, "/dicomweb-oauth/status", "")
		if err != nil || json.Unmarshal([]byte(a.body), &status) != nil || status.Data.Unsent != n {
			return fmt.Errorf("%d wait, want %d: %s, %w", status.Data.Unsent, n, a.body, err)
		}
		return nil
	}
}

// testUnsent: a study that the archive did not take arrives later, although Orthanc has been
// started anew and knows nothing of it. So does an instance that went with it.
func testUnsent(t *testing.T, plugin string) {
	var isFull atomic.Bool
	var stored atomic.Int64
	isFull.Store(true)
	r := newRemote(t)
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
	p := start(t, plugin, dicomWeb(twoServers(r)))
	p.settles(t, 0)
	p.needsJobsThatTell(t, 18) // from there on once they have failed
	single, _ := p.makes(t, "Q")
	p.sends(t, "my other pacs", "P", single)
	eventually(t, p.waits(t, 1))
	logged := len(p.logged())
	p.reset(t)
	eventually(t, p.waits(t, 1))
	isFull.Store(false)
	p.settles(t, logged)
	if a, err := p.call(t, http.MethodPost, "/dicomweb-oauth/resend", ""); err != nil || !strings.Contains(a.body, `"sent":1`) {
		t.Errorf("%+v, %v", a, err)
	}
	eventually(t, p.waits(t, 0))
	eventually(t, func() error {
		if n := stored.Load(); n != 2 {
			return fmt.Errorf("%d instances stored, want 2", n)
		}
		return nil
	})
	p.stops(t)
}

// testStop: Orthanc ends properly with jobs that run and wait, and the next one sends again what
// has not arrived, and only that.
func testStop(t *testing.T, plugin string) {
	const studies = 12 // more than Orthanc can give up while it ends
	var uploads atomic.Int64
	r := newRemote(t)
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
	conf := dicomWeb(section(r))
	conf["StorageDirectory"] = t.TempDir()
	conf["IndexDirectory"] = conf["StorageDirectory"]
	p := start(t, plugin, conf)
	p.settles(t, 0)
	p.needsJobsThatTell(t, 23)
	for i := range studies {
		p.sends(t, "pacs", strconv.Itoa(i))
	}
	eventually(t, func() error { // its job notices up to half a second later
		if a, err := p.call(t, http.MethodGet, "/dicomweb-oauth/metrics", ""); err != nil || !strings.Contains(a.body, `requests_total{endpoint="dicomweb",method="POST",status="200"} 1`) {
			return fmt.Errorf("%s, %w", a.body, err)
		}
		return nil
	})
	p.stops(t)
	p = start(t, plugin, conf)
	eventually(t, p.waits(t, studies-1))
	p.stops(t)
}

// testMeddling: a job that is resubmitted sends nothing, so its study stays listed, once.
func testMeddling(t *testing.T, plugin string) {
	var uploads atomic.Int64
	r := newRemote(t)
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
	conf := dicomWeb(section(r))
	conf["ConcurrentJobs"] = 1
	p := start(t, plugin, conf)
	p.settles(t, 0)
	p.needsJobsThatTell(t, 23)
	comesTo := func(job, state string) {
		t.Helper()
		eventually(t, func() error {
			var is struct{ State string }
			if err := p.Get(t.Context(), job, &is); err != nil || is.State != state {
				return fmt.Errorf("%s, want %s: %w", is.State, state, err)
			}
			return nil
		})
	}
	meddle := func(path string) {
		t.Helper()
		if a, err := p.call(t, http.MethodPost, path, "{}"); err != nil || a.status != http.StatusOK {
			t.Fatalf("%+v, %v", a, err)
		}
	}
	failed := p.sends(t, "pacs", "resubmitted")
	eventually(t, p.waits(t, 1))
	meddle(failed + "/resubmit")
	comesTo(failed, failure)
	eventually(t, p.waits(t, 1))
	p.stops(t)
}

func TestLibrary(t *testing.T) {
	path := library(t)
	t.Run("limits requests without an error of Orthanc's", func(t *testing.T) { testLimit(t, path) })
	t.Run("exports the four functions", func(t *testing.T) { testExports(t, path) })
	t.Run("serves through resets until SIGTERM", func(t *testing.T) { testLife(t, path) })
	t.Run("registers what a server can have", func(t *testing.T) { testRegistered(t, path) })
	t.Run("takes a changed configuration", func(t *testing.T) { testReload(t, path) })
	t.Run("is no cause for a warning, whoever is loaded first", func(t *testing.T) { testQuiet(t, path) })
	t.Run("works beside Debian's other plugins", func(t *testing.T) { testBeside(t, path) })
	t.Run("stays idle without a section or switched off", func(t *testing.T) { testIdle(t, path) })
	t.Run("leaves the work to a copy that is loaded already", func(t *testing.T) { testTwice(t, path) })
	t.Run("sends again what did not arrive", func(t *testing.T) { testUnsent(t, path) })
	t.Run("is not misled by jobs that are resubmitted", func(t *testing.T) { testMeddling(t, path) })
	t.Run("ends properly while jobs run and wait", func(t *testing.T) { testStop(t, path) })
	t.Run("refuses a bad configuration", func(t *testing.T) { testBadConfiguration(t, path) })
}
