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
)

// library returns the plugin to test: the one that make has built, or a build of
// its own.
func library(t *testing.T) string {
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

// remote is an identity provider and a DICOMweb server that takes its tokens.
type remote struct {
	*httptest.Server
	held chan struct{} // one value for each request that is left hanging
}

func newRemote(t *testing.T) *remote {
	r := &remote{held: make(chan struct{}, 16)}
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

// process is a real Orthanc with the library in it.
type process struct {
	*proctest.Orthanc
	file string // its configuration
}

// logged is all that Orthanc has written.
func (p *process) logged() string { return p.Log(16 << 20) }

// launch starts this machine's Orthanc, or the one that ORTHANC_OAUTH_ORTHANC
// names, with the library and the DICOMweb plugin. Its environment names a proxy
// that does not answer. After a failure its folder is kept.
func launch(t *testing.T, library string, settings map[string]any) (*process, error) {
	t.Helper()
	tools := proctest.Find()
	f, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	o, err := f.Orthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Settings: settings,
		Plugins: []string{library, tools.DicomWeb}, // ours first: its registration meets the other's reload
		Env:     []string{"http_proxy=http://127.0.0.1:9", "NO_PROXY=example.org"},
		Args:    []string{"--verbose"},
	})
	if o == nil {
		t.Fatal(err)
	}
	p := &process{Orthanc: o, file: filepath.Join(f.Dir(), "orthanc.json")}
	t.Cleanup(func() { p.keep(t, f.Dir()) })
	return p, err
}

// start is launch for an Orthanc that is to come up.
func start(t *testing.T, library string, settings map[string]any) *process {
	t.Helper()
	p, err := launch(t, library, settings)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// keep says after a failure how Orthanc is, or by what it ended, and copies its
// folder to where -artifacts leaves it: log, configuration, and a core where the
// limit allows one. Without that flag the copy goes with the test, so the log is
// printed as well.
func (p *process) keep(t *testing.T, folder string) {
	if !t.Failed() {
		return
	}
	kept := filepath.Join(t.ArtifactDir(), strconv.Itoa(p.Pid)) // A test may start several.
	if err := os.CopyFS(kept, os.DirFS(folder)); err != nil {
		t.Log(err)
	}
	t.Logf("Orthanc, process %d: %s; its folder is kept in %s\n%s", p.Pid, p.State(), kept, p.logged())
}

// answer is what came of one request.
type answer struct {
	status int
	header http.Header
	body   string
}

// callTimeout is far more than any answer takes. It is needed: an Orthanc that is
// reset forgets connections that it has accepted and not read from, so that they
// stay open and are never answered.
const callTimeout = 5 * time.Second

// call makes one request.
func (p *process) call(t *testing.T, method, path, body string) (answer, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
	defer cancel()
	return p.request(ctx, method, path, body)
}

func (p *process) request(ctx context.Context, method, path, body string) (answer, error) {
	req, err := http.NewRequestWithContext(ctx, method, p.Base+path, strings.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	resp, err := p.HTTP.Do(req)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	return answer{resp.StatusCode, resp.Header, string(raw)}, err
}

// works says whether a DICOMweb query goes through Orthanc, the plugin and the
// token to the remote.
func (p *process) works(t *testing.T) error {
	a, err := p.call(t, http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/studies"}`)
	if err != nil || a.status != http.StatusOK || strings.TrimSpace(a.body) != "[]" {
		return fmt.Errorf("query: %d %q, %w", a.status, a.body, err)
	}
	return nil
}

// life returns the user's name by which the plugin has registered its servers, and
// of which each life has another. The DICOMweb plugin may just have forgotten them.
func (p *process) life(t *testing.T) (string, error) {
	t.Helper()
	a, err := p.call(t, http.MethodGet, "/dicom-web/servers?expand", "")
	_, rest, found := strings.Cut(a.body, userPrefix)
	if err != nil || !found {
		return "", fmt.Errorf("not registered, Orthanc is %s: %s, %w", p.State(), a.body, err)
	}
	name, _, _ := strings.Cut(rest, `"`)
	return name, nil
}

// reset restarts Orthanc inside its process and waits for the new life.
func (p *process) reset(t *testing.T) {
	t.Helper()
	var before string
	eventually(t, func() (err error) {
		before, err = p.life(t)
		return err
	})
	if a, err := p.call(t, http.MethodPost, "/tools/reset", ""); err != nil || a.status != http.StatusOK {
		t.Fatalf("reset: %d, %v", a.status, err)
	}
	eventually(t, func() error {
		after, err := p.life(t)
		if err == nil && after == before {
			err = errors.New("the life before the reset still answers")
		}
		return err
	})
}

// stops waits for the end of the process after SIGTERM, far below the hour that a
// hung transfer may take. A reset takes Orthanc's handlers of signals away, and
// the new life serves HTTP before it has them again: by then SIGTERM just kills.
func (p *process) stops(t *testing.T) {
	t.Helper()
	eventually(t, func() error { return proctest.Catches(p.Pid, syscall.SIGTERM) })
	if err := p.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case <-p.Done():
	case <-time.After(20 * time.Second):
		t.Fatal("Orthanc does not stop")
	}
	if p.ExitCode() != 0 {
		t.Errorf("Orthanc ended by %s", p.State())
	}
}

// hang leaves a request to the remote hanging and returns what is closed at its
// end. The DICOMweb plugin may just have forgotten its servers, so it is made
// again until the remote has it.
func (p *process) hang(t *testing.T, r *remote) <-chan struct{} {
	t.Helper()
	var ended chan struct{}
	eventually(t, func() error {
		ended = make(chan struct{})
		var a answer
		var err error
		go func() {
			defer close(ended)
			a, err = p.request(t.Context(), http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri":"/hang"}`) // cut by the stop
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

// configure changes the configuration that the next life will read.
func (p *process) configure(t *testing.T, settings map[string]any) {
	t.Helper()
	raw, err := os.ReadFile(p.file)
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
	if err := os.WriteFile(p.file, raw, 0o600); err != nil {
		t.Fatal(err)
	}
}

// listening returns the addresses at which a process accepts TCP connections, as
// proc(5) prints them.
func listening(t *testing.T, pid int) (addrs []string) {
	t.Helper()
	folder := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(folder)
	if err != nil {
		t.Fatal(err)
	}
	own := map[string]bool{}
	for _, e := range entries {
		target, _ := os.Readlink(filepath.Join(folder, e.Name())) // closed meanwhile: no socket
		own[target] = true
	}
	for _, table := range []string{"tcp", "tcp6"} {
		raw, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table)) // no IPv6 here: nobody listens there
		for line := range strings.Lines(string(raw)) {
			const listens, state, inode = "0A", 3, 9
			if f := strings.Fields(line); len(f) > inode && f[state] == listens && own["socket:["+f[inode]+"]"] {
				addrs = append(addrs, f[1])
			}
		}
	}
	return addrs
}
