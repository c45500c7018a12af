package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/safefile"
)

// reloadableNode is a node whose configuration "file" is a map that the test can edit.
type reloadableNode struct {
	*Node
	logs *logtest.Buffer

	mu     sync.Mutex
	file   map[string]any
	parsed map[string]*config.Config // if not nil, caches parsed configurations by content
}

func startReloadableNode(t *testing.T, section map[string]any) *reloadableNode {
	t.Helper()
	c := &reloadableNode{logs: new(logtest.Buffer), file: section}
	conf, err := c.readConfig(nil)
	if err != nil {
		t.Fatal(err)
	}
	c.Node, err = New(Config{
		Config: conf, Log: slog.New(slog.NewTextHandler(c.logs, nil)),
		Authorize: func(*http.Request) error { return nil }, Reread: c.readConfig,
	})
	if err != nil {
		t.Fatal(err)
	}
	c.clients.deriveRoot = deriveQuickly
	t.Cleanup(func() { closeNode(t, c.Node) })
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	return c
}

func (n *reloadableNode) readConfig(files *safefile.DebouncedReader) (*config.Config, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	raw, err := json.Marshal(n.file)
	if err != nil {
		return nil, err
	}
	if conf, ok := n.parsed[string(raw)]; ok {
		clone := *conf
		return &clone, nil
	}
	conf, err := config.Parse(raw, config.Options{Files: files})
	if n.parsed != nil && err == nil {
		n.parsed[string(raw)] = conf
	}
	return conf, err
}

// editConfig changes the configuration that the next reload reads.
func (n *reloadableNode) editConfig(change func(section, servers map[string]any)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n.file, n.file["Servers"].(map[string]any))
}

// withSetting returns a copy of a server's settings with one key changed.
func withSetting(server any, key string, value any) map[string]any {
	other := maps.Clone(server.(map[string]any))
	other[key] = value
	return other
}

func (n *reloadableNode) mustReload(t *testing.T) {
	t.Helper()
	if _, err := n.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (n *reloadableNode) metricsText(t *testing.T) string {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/metrics", nil))
	return rec.Body.String()
}

func (n *reloadableNode) wantStatus(t *testing.T, path string, want int) {
	t.Helper()
	if rec := get(n.Node, path); rec.Code != want {
		t.Errorf("%s: status %d, want %d: %s", path, rec.Code, want, rec.Body)
	}
}

func TestReload_AddsChangesAndRemovesServers(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	c := startReloadableNode(t, w.configSection(secretFile(t, oldSecret), nil))
	c.editConfig(func(_, servers map[string]any) { servers["moves"] = withSetting(servers["pacs"], "Scope", "other") })
	c.mustReload(t)
	c.wantStatus(t, "/pacs/studies", http.StatusOK)
	c.wantStatus(t, "/moves/studies", http.StatusOK)
	w.wantRequests(t, 2)
	same, elsewhere := c.currentState().servers[1], startServer(t, http.NotFoundHandler())

	c.editConfig(func(_, servers map[string]any) { servers["moves"] = withSetting(servers["moves"], "Url", elsewhere) })
	c.mustReload(t)
	if got := c.currentState().servers[1]; same.conf.Name != "pacs" || got != same {
		t.Errorf("the server that did not change is another one: %q, %q", same.conf.Name, got.conf.Name)
	}
	c.wantStatus(t, "/pacs/studies", http.StatusOK)
	c.wantStatus(t, "/moves/studies", http.StatusNotFound) // the 404 comes from the archive
	w.wantRequests(t, 2)                                   // the client is unchanged, so its token is reused

	c.editConfig(func(_, servers map[string]any) { delete(servers, "moves") })
	c.mustReload(t)
	if rec := get(c.Node, "/moves/studies"); !strings.Contains(rec.Body.String(), "no server of this name") {
		t.Errorf("the removed server answers %d: %s", rec.Code, rec.Body)
	}
	c.wantStatus(t, "/pacs/studies", http.StatusOK)
	if text := c.metricsText(t); strings.Contains(text, `server="moves"`) || !strings.Contains(text, `server="pacs"`) {
		t.Errorf("metrics of the wrong servers:\n%s", text)
	}
	w.wantRequests(t, 2)
}

func TestReload_AppliesNothingIfAnyChangeIsUnusable(t *testing.T) {
	t.Parallel()
	for what, c := range map[string]struct {
		breakConfig func(section, servers map[string]any)
		want        string
		status      int
	}{
		"a restart": {func(section, _ map[string]any) { section["RateLimitRequests"], section["CacheBackend"] = 5, "redis" }, "needs a restart: CacheBackend, RateLimitRequests", http.StatusConflict},
		"a mistake": {func(_, servers map[string]any) { servers["pacs"] = withSetting(servers["pacs"], "Url", "nowhere") }, "CFG-002", http.StatusUnprocessableEntity},
		"no secret": {func(_, servers map[string]any) {
			servers["pacs"] = withSetting(servers["pacs"], "ClientSecretFile", "/does/not/exist")
		}, "/does/not/exist", http.StatusUnprocessableEntity},
	} {
		t.Run(what, func(t *testing.T) {
			w := newTestEnv(t)
			n := startReloadableNode(t, w.configSection(secretFile(t, oldSecret), nil))
			good := maps.Clone(n.file["Servers"].(map[string]any))
			n.editConfig(func(section, servers map[string]any) {
				servers["new"] = withSetting(servers["pacs"], "Scope", "new")
				c.breakConfig(section, servers)
			})
			rec := httptest.NewRecorder()
			n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/dicomweb-oauth/reload", nil))
			st := strings.Join(n.status(t.Context()).Reasons, "\n")
			for where, text := range map[string]string{"the answer": rec.Body.String(), "the log": n.logs.String(), "the status": st} {
				if !strings.Contains(text, c.want) {
					t.Errorf("%s does not say %q: %s", where, c.want, text)
				}
			}
			isInvalid := c.status != http.StatusConflict
			if log := n.logs.String(); strings.Contains(log, "correct the error") != isInvalid {
				t.Errorf("the hint does not fit the cause: %s", log)
			}
			if rec.Code != c.status || len(n.currentState().servers) != 1 {
				t.Errorf("status %d, want %d; %d servers", rec.Code, c.status, len(n.currentState().servers))
			}
			n.wantStatus(t, "/pacs/studies", http.StatusOK)
			n.editConfig(func(section, _ map[string]any) {
				delete(section, "RateLimitRequests")
				delete(section, "CacheBackend")
				section["Servers"] = good
			})
			n.mustReload(t)
			if st := n.status(t.Context()); st.Status != "healthy" {
				t.Errorf("with the file mended: %+v", st)
			}
		})
	}
}

// slowArchive starts an archive that signals began after the first byte of an upload, and responds
// with the number of bytes received.
func slowArchive(t *testing.T, began chan<- struct{}) string {
	return startServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		one := make([]byte, 1)
		_, _ = io.ReadFull(r.Body, one)
		began <- struct{}{}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n+1)
	}))
}

func TestReload_RunningUploadsKeepTheOldConfiguration(t *testing.T) {
	t.Parallel()
	for what, change := range map[string]func(servers map[string]any){
		"removed": func(servers map[string]any) { delete(servers, "pacs") },
		"changed": func(servers map[string]any) {
			servers["pacs"] = withSetting(withSetting(servers["pacs"], "Url", "http://127.0.0.1:1/"), "ClientId", "another")
		},
	} {
		t.Run(what, func(t *testing.T) {
			w, began := newTestEnv(t), make(chan struct{}, 1)
			w.archiveURL = slowArchive(t, began)
			c := startReloadableNode(t, w.configSection(secretFile(t, oldSecret), nil))
			c.editConfig(func(_, servers map[string]any) { servers["stays"] = withSetting(servers["pacs"], "Scope", "s") })
			front := startServer(t, c.Data())
			body, caller := io.Pipe()
			done := make(chan string, 1)
			go func() {
				req, _ := http.NewRequestWithContext(context.Background(), http.MethodPost, front+"/pacs/studies", body)
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					done <- err.Error()
					return
				}
				defer resp.Body.Close()
				text, err := io.ReadAll(resp.Body)
				done <- fmt.Sprint(resp.StatusCode, " ", string(text), " ", err)
			}()
			_, _ = caller.Write(make([]byte, 1000))
			<-began
			c.editConfig(func(_, servers map[string]any) { change(servers) })
			c.mustReload(t)
			_, _ = caller.Write(make([]byte, 1000))
			_ = caller.Close()
			if got := <-done; got != "200 2000 <nil>" {
				t.Errorf("the upload ended as %q", got)
			}
		})
	}
}

// Some reloads and requests run concurrently, so this test also exercises the race detector.
func TestReload_ThousandReloadsLeakNothing(t *testing.T) {
	testenv.SkipIfShort(t)
	w := newTestEnv(t)
	section := w.configSection(secretFile(t, oldSecret), nil)
	servers := section["Servers"].(map[string]any)
	discovered := withSetting(servers["pacs"], "Issuer", strings.TrimSuffix(w.tokenURL, "/token"))
	delete(discovered, "TokenEndpoint")
	c := startReloadableNode(t, section)
	// Parsing takes ten times as long as the rest of a reload, so server names are reused and each
	// configuration is parsed once. There are still more names than the leftovers that the checks
	// below tolerate.
	const names = 50
	c.parsed = map[string]*config.Config{}
	change := func(i int) {
		c.editConfig(func(_, servers map[string]any) {
			delete(servers, fmt.Sprint("s", (i-1)%names))
			servers[fmt.Sprint("s", i%names)] = discovered
		})
		if _, err := c.Reload(t.Context()); err != nil {
			t.Error(err)
		}
	}
	change(0)
	before := runtime.NumGoroutine()
	var all sync.WaitGroup
	for i := range 1000 {
		change(i + 1)
		if i%100 == 0 {
			all.Go(func() { c.wantStatus(t, "/pacs/studies", http.StatusOK) })
			all.Go(func() { _, _ = c.Reload(t.Context()) })
		}
	}
	all.Wait()
	eventually(t, func() error {
		if now := runtime.NumGoroutine(); now > before+10 {
			return fmt.Errorf("%d goroutines, %d before", now, before)
		}
		return nil
	})
	w.wantRequests(t, 1)
	if len(c.clients.throttles) > 2 || len(c.clients.roots) > 2 || len(c.watcher.serverWatches) != 4 {
		t.Errorf("left: %d clients, %d roots, %d watches", len(c.clients.throttles), len(c.clients.roots), len(c.watcher.serverWatches))
	}
}

func TestReload_WaitsForAChangeInProgress(t *testing.T) {
	t.Parallel()
	c := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	c.watcher.changeLock <- struct{}{} // simulate a slow change
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Reload(ctx); !errors.Is(err, errChangeInProgress) {
		t.Errorf("got %v", err)
	}
	<-c.watcher.changeLock
	c.mustReload(t)
}

func TestReload_WithholdsANewlyNamedUserToken(t *testing.T) {
	t.Parallel()
	archive := startServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get("X-Ticket")) }))
	section := newTestEnv(t).configSection(secretFile(t, oldSecret), nil)
	servers := section["Servers"].(map[string]any)
	servers["pacs"] = withSetting(servers["pacs"], "Url", archive)
	file := map[string]any{"DicomWebOAuth": section}
	c := startReloadableNode(t, file)
	for _, step := range []struct {
		tokenHeaders []string
		forwarded    string
	}{
		{[]string{}, "secret"},
		{[]string{"x-ticket"}, ""},
		{[]string{}, ""}, // Removing a name needs a restart.
	} {
		file["Authorization"] = map[string]any{"TokenHttpHeaders": step.tokenHeaders}
		c.mustReload(t)
		req, rec := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/pacs/studies", nil), httptest.NewRecorder()
		req.Header.Set("X-Ticket", "secret")
		c.Data().ServeHTTP(rec, req)
		if got := rec.Body.String(); got != step.forwarded {
			t.Errorf("with %q, the archive received %q, want %q", step.tokenHeaders, got, step.forwarded)
		}
	}
}

func TestReload_ClearsTheDoctorsReport(t *testing.T) {
	t.Parallel()
	c := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	if _, err := c.doctor.Diagnose(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.editConfig(func(_, servers map[string]any) { servers["added"] = servers["pacs"] })
	c.mustReload(t)
	if report, err := c.doctor.Diagnose(t.Context()); err != nil || !strings.Contains(fmt.Sprint(report.Groups), "server added") {
		t.Errorf("the report after the reload lacks the added server: %+v, %v", report, err)
	}
}

func TestReload_NamesWhatItHasAppliedAndWhatIsSkipped(t *testing.T) {
	t.Parallel()
	n := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	name := n.currentState().servers[0].conf.Name
	skipped := "server " + name + ": " + config.DescribeDisabledForward(name).Advice
	for _, step := range []struct {
		key     string
		value   any
		summary string
	}{
		{"ClientSecretExpires", "2099-03-31", "applied: ClientSecretExpires of " + name},
		{"ClientSecretExpires", "31.03.2099", "no server has changed"},
		{"Enabled", false, "removed: " + name},
		{"Forward", true, "no server has changed; " + skipped},
		{"Enabled", true, "added: " + name},
		{"Enabled", false, "removed: " + name + "; " + skipped},
	} {
		n.editConfig(func(_, servers map[string]any) { servers[name] = withSetting(servers[name], step.key, step.value) })
		result, err := n.reloadForAdmin(t.Context())
		if err != nil || result.String() != step.summary {
			t.Errorf("%s = %v: %q, %v", step.key, step.value, result, err)
		}
		isSkipped := strings.HasSuffix(step.summary, skipped)
		if status := n.status(t.Context()); status.Status != diagnosis.Healthy || slices.Contains(status.Notes, skipped) != isSkipped {
			t.Errorf("%s = %v: %+v", step.key, step.value, status)
		}
	}
	if log := n.logs.String(); !strings.Contains(log, "not forwarded, now or later") {
		t.Errorf("the log has no warning:\n%s", log)
	}
}
