package node

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/audit"
	"orthanc-oauth/internal/util/safefile"
)

const auditDoc = "../../../docs/reference/security-log.md"

// documentedEvents returns the fields of each event in the document's table, and which of those
// fields are optional.
func documentedEvents(t *testing.T) (fields, optional map[string][]string) {
	t.Helper()
	text, err := os.ReadFile(auditDoc)
	if err != nil {
		t.Fatal(err)
	}
	fields, optional = map[string][]string{}, map[string][]string{}
	names := regexp.MustCompile("(\\[?)`([a-z_]+)`")
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z_]+)` \\| ((?:\\[?`[a-z_]+`\\]? )*)\\| ").FindAllStringSubmatch(string(text), -1) {
		fields[row[1]] = []string{}
		for _, name := range names.FindAllStringSubmatch(row[2], -1) {
			fields[row[1]] = append(fields[row[1]], name[2])
			if name[1] != "" {
				optional[row[1]] = append(optional[row[1]], name[2])
			}
		}
	}
	return fields, optional
}

// TestAudit_TheDocumentNamesEveryEvent checks that the document lists exactly the events that the
// code logs.
func TestAudit_TheDocumentNamesEveryEvent(t *testing.T) {
	t.Parallel()
	logged := map[string]bool{}
	event := regexp.MustCompile(`(?:"event"|audit\.Key|\bKey), "([a-z_]+)"`)
	// These folders have no source code, and the suites keep whole Debian systems in .cache.
	generated := []string{".cache", ".git", "build", "dist"}
	err := filepath.WalkDir("../../..", func(path string, entry os.DirEntry, err error) error {
		if err == nil && entry.IsDir() && slices.Contains(generated, entry.Name()) {
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range event.FindAllSubmatch(text, -1) {
			logged[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	fields, _ := documentedEvents(t)
	if got, want := slices.Sorted(maps.Keys(fields)), slices.Sorted(maps.Keys(logged)); !slices.Equal(got, want) {
		t.Errorf("documented %v\nlogged     %v", got, want)
	}
}

// securityLogFile reads the security log of one node.
type securityLogFile struct{ path string }

// waitForEvents waits until the log has an event with the given name, and returns all such events.
func (f securityLogFile) waitForEvents(t *testing.T, event string) (found []map[string]any) {
	t.Helper()
	eventually(t, func() error {
		text, _ := os.ReadFile(f.path)
		found = nil
		for line := range strings.Lines(string(text)) {
			var e map[string]any
			if json.Unmarshal([]byte(line), &e) == nil && e["event"] == event {
				found = append(found, e)
			}
		}
		if len(found) == 0 {
			return fmt.Errorf("no %s in\n%s", event, text)
		}
		return nil
	})
	return found
}

// startAuditedNode starts a node that writes a security log and requires adminToken on its admin
// routes.
func startAuditedNode(t *testing.T, section map[string]any) (*Node, securityLogFile) {
	t.Helper()
	r := securityLogFile{filepath.Join(t.TempDir(), "security.log")}
	section["SecurityLog"], section["LogLevel"] = r.path, "ERROR"
	operators, err := admin.NewAuthenticator([]byte(adminToken))
	if err != nil {
		t.Fatal(err)
	}
	read := func(*safefile.DebouncedReader) (*config.Config, error) {
		raw, err := json.Marshal(map[string]any{"DicomWeb": map[string]any{"OAuth": section}})
		if err != nil {
			return nil, err
		}
		return config.Parse(raw, config.Options{})
	}
	n, err := New(Config{
		Config: parseSection(t, section), Reread: read, Log: slog.New(slog.DiscardHandler),
		Authorize: func(r *http.Request) error {
			if r.Header.Get("Authorization") != "" {
				return httpauth.ErrCredentials
			}
			return nil
		},
		Operators: operators,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close(context.Background()) })
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	return n, r
}

const adminToken = "0123456789abcdef0123"

func postAdmin(n *Node, path, credentials string) int {
	r := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "/dicomweb-oauth/"+path, nil)
	r.Header.Set("Authorization", credentials)
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httpauth.WithUser(r, "alice"))
	return rec.Code
}

// triggerAllEvents causes every security event that a node can log, and returns the log.
func triggerAllEvents(t *testing.T, w *testEnv) securityLogFile {
	t.Helper()
	secret, ring := secretFile(t, oldSecret), secretFile(t, newGossipKey())
	member := func(name, ring string, peers ...string) map[string]any {
		section := w.configSection(secret, gossipSettings(name, peers...))
		g := section["Gossip"].(map[string]any)
		delete(g, "SecretKey")
		g["SecretKeyFile"] = ring
		return section
	}
	section := member("a", ring)
	section["Servers"].(map[string]any)["pacs"].(map[string]any)["VerifySSL"] = false
	n, log := startAuditedNode(t, section)
	addr := n.backend.(*gossipBackend).Cluster.Addr().String()

	b, _ := startNode(t, member("b", ring, addr))
	log.waitForEvents(t, "member_joined")
	startNode(t, member("stranger", secretFile(t, newGossipKey()), addr))
	log.waitForEvents(t, "peer_rejected")
	closeNode(t, b)
	log.waitForEvents(t, "member_left")

	get(n, "/pacs/studies?PatientID=canary")
	w.idp.RevokeAll()
	get(n, "/pacs/studies?PatientID=canary")
	unauthenticated := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/pacs/studies?PatientID=canary", nil)
	unauthenticated.SetBasicAuth("canary", "canary")
	n.Data().ServeHTTP(httptest.NewRecorder(), unauthenticated)
	for path, want := range map[string]int{"servers/pacs/invalidate": 200, "cache/clear": 200, "reload": 200, "servers/none/test": 404} {
		if got := postAdmin(n, path, "Bearer "+adminToken); got != want {
			t.Errorf("%s: status %d", path, got)
		}
	}
	postAdmin(n, "cache/clear", "canary-wrong")

	writeFile(t, secret, "")
	pollSecretsNow(t, n)
	writeFile(t, secret, oldSecret)
	writeFile(t, ring, newGossipKey())
	pollSecretsNow(t, n)
	closeNode(t, n)
	return log
}

// newGossipKey returns a gossip secret in the format that keygen prints.
func newGossipKey() string {
	return base64.StdEncoding.EncodeToString([]byte("canary" + rand.Text()))
}

// eventsTestedElsewhere need a different setup: a browser session with a sidecar, and a disk that
// has been full.
var eventsTestedElsewhere = []string{"session_began", "log_restored"}

func TestAudit_EveryEventHasItsFieldsAndNoSecret(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	log := triggerAllEvents(t, w)
	fields, optional := documentedEvents(t)
	for event, want := range fields {
		if slices.Contains(eventsTestedElsewhere, event) {
			continue
		}
		for _, e := range log.waitForEvents(t, event) {
			wantFields(t, e, want, optional[event])
		}
	}
	if changed := log.waitForEvents(t, "gossip_key_changed")[0]; len(changed["fingerprints"].([]any)) != 1 {
		t.Errorf("no list of fingerprints in %v", changed)
	}
	text, err := os.ReadFile(log.path)
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range append(w.idp.Tokens(), "canary", "Y2FuYXJ5", "studies") { // "Y2FuYXJ5" is "canary" in base64
		if strings.Contains(string(text), secret) {
			t.Errorf("the log holds %q", secret)
		}
	}
}

func wantFields(t *testing.T, e map[string]any, want, optional []string) {
	t.Helper()
	if e["instance"] != "a" {
		t.Errorf("%v", e)
	}
	want = append([]string{"time", "level", "msg", audit.Key, "instance"}, want...)
	for _, name := range want {
		if _, has := e[name]; !has && !slices.Contains(optional, name) {
			t.Errorf("no %s in %v", name, e)
		}
	}
	for name := range e {
		if !slices.Contains(want, name) {
			t.Errorf("%s is not documented: %v", name, e)
		}
	}
}

func TestAudit_DocumentedExamplesHaveTheDocumentedFields(t *testing.T) {
	t.Parallel()
	fields, optional := documentedEvents(t)
	events := securityLogFile{auditDoc}
	for _, event := range []string{"member_joined", "token_invalidated", "token_acquired", "admin_request"} {
		wantFields(t, events.waitForEvents(t, event)[0], fields[event], optional[event])
	}
}

// The request ID links an operator's request to the events that it caused.
func TestAudit_RecordsWhoInvalidatedAToken(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, log := startAuditedNode(t, w.configSection(secretFile(t, oldSecret), nil))
	postAdmin(n, "servers/pacs/invalidate", "Bearer "+adminToken)
	request := log.waitForEvents(t, "admin_request")[0]
	if request["user"] != "alice" || request["server"] != "pacs" || request["status"] != 200.0 || request["address"] != "192.0.2.1" {
		t.Errorf("request %v", request)
	}
	for _, event := range []string{"token_invalidated", "token_acquired"} {
		if e := log.waitForEvents(t, event)[0]; e["request"] != request["request"] {
			t.Errorf("%v is not of request %v", e, request["request"])
		}
	}
}

func TestAudit_KeepsTheSameFileAfterAReload(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	section := w.configSection(secretFile(t, oldSecret), nil)
	n, log := startAuditedNode(t, section)
	servers := section["Servers"].(map[string]any)
	servers["new"] = withSetting(servers["pacs"], "Scope", "new")
	if _, err := n.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := get(n, "/new/studies").Code; got != http.StatusOK {
		t.Errorf("status %d", got)
	}
	if e := log.waitForEvents(t, "token_acquired")[0]; e["server"] != "new" {
		t.Errorf("%v", e)
	}
	if all := log.waitForEvents(t, "reloaded"); len(all) != 1 || fmt.Sprint(all[0]["added"]) != "[new]" || len(log.waitForEvents(t, "started")) != 1 {
		t.Errorf("%v", all)
	}
}

// A full disk is reported in the status and the log, and requests still succeed.
func TestAudit_AFullDiskStopsNothing(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, logs := startNode(t, w.configSection(secretFile(t, oldSecret), map[string]any{"SecurityLog": "/dev/full"}))
	eventually(t, func() error {
		if st := n.status(t.Context()); !strings.Contains(strings.Join(st.Reasons, ", "), "security log") {
			return fmt.Errorf("status %+v", st)
		}
		return nil
	})
	if rec := queryStudies(n); rec.Code != http.StatusOK {
		t.Errorf("status %d", rec.Code)
	}
	if got := strings.Count(logs.String(), "cannot write the security log"); got != 1 {
		t.Errorf("said %d times:\n%s", got, logs)
	}
}
