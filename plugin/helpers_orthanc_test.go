//go:build orthanc && cgo

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// libraryPath returns the path of the plugin library to test. It builds the library unless
// ORTHANC_OAUTH_PLUGIN names one.
func libraryPath(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("ORTHANC_OAUTH_PLUGIN"); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "plugin.so")
	build := exec.CommandContext(t.Context(), "go", "build", "-tags", "orthanc", "-buildmode=c-shared", "-trimpath",
		"-ldflags", "-s -w", "-o", path, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the plugin: %v\n%s", err, out)
	}
	return path
}

// fakeRemote is both an identity provider and an archive that accepts its tokens.
type fakeRemote struct {
	*httptest.Server
	held chan struct{} // one value for each request that is left hanging
}

func newFakeRemote(t *testing.T) *fakeRemote {
	r := &fakeRemote{held: make(chan struct{}, 16)}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"access_token":"canary-token","token_type":"Bearer","expires_in":3600}`)
	})
	mux.HandleFunc("/dicom-web/studies", func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") != "Bearer canary-token" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/dicom+json")
		_, _ = io.WriteString(w, `[]`)
	})
	mux.HandleFunc("/dicom-web/hang", func(_ http.ResponseWriter, req *http.Request) {
		r.held <- struct{}{}
		<-req.Context().Done()
	})
	r.Server = httptest.NewServer(mux)
	t.Cleanup(r.Close)
	return r
}

// orthancProcess is a real Orthanc with the library loaded.
type orthancProcess struct {
	*proctest.Orthanc
	configFile string
}

// logText returns Orthanc's log so far.
func (p *orthancProcess) logText() string { return p.Log(16 << 20) }

// tryStartOrthanc starts the installed Orthanc, or the one that ORTHANC_OAUTH_ORTHANC names, with
// the library and the DICOMweb plugin. Its environment names an HTTP proxy that does not respond.
// If the test fails, Orthanc's folder is kept.
func tryStartOrthanc(t *testing.T, library string, settings map[string]any) (*orthancProcess, error) {
	t.Helper()
	tools := proctest.FindTools()
	f, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	o, err := f.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Settings: settings,
		Plugins: []string{library, tools.DicomWeb}, // Ours is first, so the DICOMweb plugin's reload erases its registration.
		Env:     []string{"http_proxy=http://127.0.0.1:9", "NO_PROXY=example.org"},
		Args:    []string{"--verbose"},
	})
	if o == nil {
		t.Fatal(err)
	}
	p := &orthancProcess{Orthanc: o, configFile: filepath.Join(f.Dir(), "orthanc.json")}
	t.Cleanup(func() { p.saveArtifactsOnFailure(t, f.Dir()) })
	return p, err
}

// startOrthanc is like tryStartOrthanc, but fails the test if Orthanc does not start.
func startOrthanc(t *testing.T, library string, settings map[string]any) *orthancProcess {
	t.Helper()
	p, err := tryStartOrthanc(t, library, settings)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// saveArtifactsOnFailure logs the state of the process if the test has failed, and copies its
// folder to the artifact directory: the log, the configuration, and a core dump if the limits allow
// one. Without -artifacts that directory is deleted after the test, so the log is printed as well.
func (p *orthancProcess) saveArtifactsOnFailure(t *testing.T, folder string) {
	if !t.Failed() {
		return
	}
	kept := filepath.Join(t.ArtifactDir(), strconv.Itoa(p.Pid)) // A test may start several.
	if err := os.CopyFS(kept, os.DirFS(folder)); err != nil {
		t.Log(err)
	}
	t.Logf("Orthanc, process %d: %s; its folder is kept in %s\n%s", p.Pid, p.State(), kept, p.logText())
}

// testResponse is an HTTP response with its body read.
type testResponse struct {
	status int
	header http.Header
	body   string
}

// call makes one request.
func (p *orthancProcess) call(t *testing.T, method, path, body string) (testResponse, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitfor.HangTimeout)
	defer cancel()
	return p.request(ctx, method, path, body)
}

// pollTimeout limits a request that the caller repeats until it succeeds. A reset makes Orthanc
// forget connections that it has accepted but not read from. They stay open and never get a
// response.
const pollTimeout = 5 * time.Second

func (p *orthancProcess) request(ctx context.Context, method, path, body string) (testResponse, error) {
	req, err := http.NewRequestWithContext(ctx, method, p.Base+path, strings.NewReader(body))
	if err != nil {
		return testResponse{}, err
	}
	resp, err := p.HTTP.Do(req)
	if err != nil {
		return testResponse{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	return testResponse{resp.StatusCode, resp.Header, string(raw)}, err
}

// checkQuery returns nil if a DICOMweb query reaches the archive through Orthanc and the plugin,
// with a token.
func (p *orthancProcess) checkQuery(t *testing.T) error {
	a, err := p.call(t, http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/studies"}`)
	if err != nil || a.status != http.StatusOK || strings.TrimSpace(a.body) != "[]" {
		return fmt.Errorf("query: %d %q, %w", a.status, a.body, err)
	}
	return nil
}

// registeredUser returns the user name under which the plugin has registered its servers. Each run
// of the plugin has a different one. It fails if the DICOMweb plugin has just reloaded its list.
func (p *orthancProcess) registeredUser(t *testing.T) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), pollTimeout)
	defer cancel()
	a, err := p.request(ctx, http.MethodGet, "/dicom-web/servers?expand", "")
	_, rest, found := strings.Cut(a.body, userPrefix)
	if err != nil || !found {
		return "", fmt.Errorf("not registered, Orthanc is %s: %s, %w", p.State(), a.body, err)
	}
	name, _, _ := strings.Cut(rest, `"`)
	return name, nil
}

// reset restarts Orthanc within its process and waits until the plugin has registered again.
func (p *orthancProcess) reset(t *testing.T) {
	t.Helper()
	var before string
	eventually(t, func() (err error) {
		before, err = p.registeredUser(t)
		return err
	})
	if a, err := p.call(t, http.MethodPost, "/tools/reset", ""); err != nil || a.status != http.StatusOK {
		t.Fatalf("reset: %d, %v", a.status, err)
	}
	eventually(t, func() error {
		after, err := p.registeredUser(t)
		if err == nil && after == before {
			err = errors.New("the life before the reset still answers")
		}
		return err
	})
}

// stopCleanly sends SIGTERM and requires a clean exit, long before the hour that a hanging transfer
// may take. It first waits until the signal is handled: a reset removes Orthanc's signal handlers,
// and Orthanc serves HTTP again before it has reinstalled them.
func (p *orthancProcess) stopCleanly(t *testing.T) {
	t.Helper()
	eventually(t, func() error { return proctest.CheckSignalHandler(p.Pid, syscall.SIGTERM) })
	if err := p.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.awaitCleanExit(t)
}

func (p *orthancProcess) awaitCleanExit(t *testing.T) {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(waitfor.HangTimeout):
		t.Fatal("Orthanc does not stop")
	}
	if p.ExitCode() != 0 {
		t.Errorf("Orthanc ended by %s", p.State())
	}
}

// startHangingRequest leaves a request hanging at the archive, and returns a channel that is closed
// when the request ends. The DICOMweb plugin may just have reloaded its list of servers, so the
// request is repeated until it reaches the archive.
func (p *orthancProcess) startHangingRequest(t *testing.T, r *fakeRemote) <-chan struct{} {
	t.Helper()
	var ended chan struct{}
	eventually(t, func() error {
		ended = make(chan struct{})
		var a testResponse
		var err error
		go func() {
			defer close(ended)
			a, err = p.request(t.Context(), http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/hang"}`) // aborted when Orthanc stops
		}()
		select {
		case <-r.held:
			return nil
		case <-ended:
			t.Logf("did not reach the remote: %d %s, %v", a.status, a.body, err)
			return errors.New("no request reached the remote")
		}
	})
	return ended
}

// updateConfig merges settings into the configuration file, for the next reload or reset.
func (p *orthancProcess) updateConfig(t *testing.T, settings map[string]any) {
	t.Helper()
	raw, err := os.ReadFile(p.configFile)
	if err != nil {
		t.Fatal(err)
	}
	var conf map[string]any
	if err := json.Unmarshal(raw, &conf); err != nil {
		t.Fatal(err)
	}
	maps.Copy(conf, settings)
	if raw, err = json.Marshal(conf); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.configFile, raw, 0o600); err != nil {
		t.Fatal(err)
	}
}

// listeningAddrs returns the addresses at which a process accepts TCP connections, in the format of
// proc(5).
func listeningAddrs(t *testing.T, pid int) (addrs []string) {
	t.Helper()
	folder := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(folder)
	if err != nil {
		t.Fatal(err)
	}
	own := map[string]bool{}
	for _, e := range entries {
		target, _ := os.Readlink(filepath.Join(folder, e.Name())) // It fails only if the descriptor was closed meanwhile.
		own[target] = true
	}
	for _, table := range []string{"tcp", "tcp6"} {
		raw, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table)) // The tcp6 table is missing without IPv6.
		for line := range strings.Lines(string(raw)) {
			const listens, state, inode = "0A", 3, 9
			if f := strings.Fields(line); len(f) > inode && f[state] == listens && own["socket:["+f[inode]+"]"] {
				addrs = append(addrs, f[1])
			}
		}
	}
	return addrs
}
