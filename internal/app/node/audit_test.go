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

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/audit"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/util/safefile"
)

const auditDoc = "../../../docs/operations/security-log.md"

// documented returns the fields of each event in the document's table, and which of them
// may be missing.
func documented(t *testing.T) (fields, optional map[string][]string) {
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

// TestAudit_TheDocumentNamesEveryEvent that the code logs, and no other.
func TestAudit_TheDocumentNamesEveryEvent(t *testing.T) {
	t.Parallel()
	logged := map[string]bool{}
	event := regexp.MustCompile(`(?:"event"|audit\.Key|\bKey), "([a-z_]+)"`)
	err := filepath.WalkDir("../../..", func(path string, _ os.DirEntry, err error) error {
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
	fields, _ := documented(t)
	if got, want := slices.Sorted(maps.Keys(fields)), slices.Sorted(maps.Keys(logged)); !slices.Equal(got, want) {
		t.Errorf("documented %v\nlogged     %v", got, want)
	}
}

// recorded is the security log of one node, as a test reads it.
type recorded struct{ path string }

// find returns the events of a name, once there is one.
func (r recorded) find(t *testing.T, event string) (found []map[string]any) {
	t.Helper()
	eventually(t, func() error {
		text, _ := os.ReadFile(r.path)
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

// audited returns a running node that writes a security log, whose admin routes ask for
// a header.
func audited(t *testing.T, section map[string]any) (*Node, recorded) {
	t.Helper()
	r := recorded{filepath.Join(t.TempDir(), "security.log")}
	section["SecurityLog"], section["LogLevel"] = r.path, "ERROR"
	operators, err := admin.NewOperators([]byte(adminToken))
	if err != nil {
		t.Fatal(err)
	}
	read := func(*safefile.Steady) (*config.Config, error) { return parse(t, section), nil }
	n, err := New(Config{
		Config: parse(t, section), Reread: read, Log: slog.New(slog.DiscardHandler),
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

func post(n *Node, path, credentials string) int {
	r := httptest.NewRequestWithContext(context.Background(), http.MethodPost, "/dicomweb-oauth/"+path, nil)
	r.Header.Set("Authorization", credentials)
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httpauth.WithUser(r, "alice"))
	return rec.Code
}

// driven makes every event happen that a node can tell of, and returns the log of it.
func driven(t *testing.T, w *world) recorded {
	t.Helper()
	secret, ring := secretFile(t, oldSecret), secretFile(t, newKey())
	member := func(name, ring string, peers ...string) map[string]any {
		section := w.section(secret, gossipOn(name, peers...))
		g := section["Gossip"].(map[string]any)
		delete(g, "SecretKey")
		g["SecretKeyFile"] = ring
		return section
	}
	section := member("a", ring)
	section["Servers"].(map[string]any)["pacs"].(map[string]any)["VerifySSL"] = false
	n, log := audited(t, section)
	here := n.store.(*gossipStorage).Cluster.Addr().String()

	b, _ := started(t, member("b", ring, here))
	log.find(t, "member_joined")
	started(t, member("stranger", secretFile(t, newKey()), here))
	log.find(t, "peer_rejected")
	if err := b.Close(t.Context()); err != nil {
		t.Error(err)
	}
	log.find(t, "member_left")

	get(n, "/pacs/studies?PatientID=canary")
	w.idp.RevokeAll()
	get(n, "/pacs/studies?PatientID=canary")
	stranger := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/pacs/studies?PatientID=canary", nil)
	stranger.SetBasicAuth("canary", "canary")
	n.Data().ServeHTTP(httptest.NewRecorder(), stranger)
	for path, want := range map[string]int{"servers/pacs/invalidate": 200, "cache/clear": 200, "reload": 200, "servers/none/test": 404} {
		if got := post(n, path, "Bearer "+adminToken); got != want {
			t.Errorf("%s: status %d", path, got)
		}
	}
	post(n, "cache/clear", "canary-wrong")

	write(t, secret, "")
	lookNow(t, n)
	write(t, secret, oldSecret)
	write(t, ring, newKey())
	lookNow(t, n)
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
	return log
}

// newKey returns a gossip secret as keygen prints it.
func newKey() string {
	return base64.StdEncoding.EncodeToString([]byte("canary" + rand.Text()))
}

// elsewhere are the events that need another test: of a sidecar's browsers, and of a disk
// that was full.
var elsewhere = []string{"session_began", "log_restored"}

func TestAudit_EveryEventHasItsFieldsAndNoSecret(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	log := driven(t, w)
	fields, optional := documented(t)
	for event, want := range fields {
		if slices.Contains(elsewhere, event) {
			continue
		}
		for _, e := range log.find(t, event) {
			wantFields(t, e, want, optional[event])
		}
	}
	if changed := log.find(t, "gossip_key_changed")[0]; len(changed["fingerprints"].([]any)) != 1 {
		t.Errorf("no list of fingerprints in %v", changed)
	}
	text, err := os.ReadFile(log.path)
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range append(w.idp.Tokens(), "canary", "Y2FuYXJ5", "studies") { // one in base64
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

func TestAudit_TheDocumentsLinesAreLikeReal(t *testing.T) {
	t.Parallel()
	fields, optional := documented(t)
	events := recorded{auditDoc}
	for _, event := range []string{"member_joined", "token_invalidated", "token_acquired", "admin_request"} {
		wantFields(t, events.find(t, event)[0], fields[event], optional[event])
	}
}

// What an operator has done is found by the id of the request.
func TestAudit_TellsWhoHadATokenDeleted(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	n, log := audited(t, w.section(secretFile(t, oldSecret), nil))
	post(n, "servers/pacs/invalidate", "Bearer "+adminToken)
	request := log.find(t, "admin_request")[0]
	if request["user"] != "alice" || request["server"] != "pacs" || request["status"] != 200.0 || request["address"] != "192.0.2.1" {
		t.Errorf("request %v", request)
	}
	for _, event := range []string{"token_invalidated", "token_acquired"} {
		if e := log.find(t, event)[0]; e["request"] != request["request"] {
			t.Errorf("%v is not of request %v", e, request["request"])
		}
	}
}

func TestAudit_GoesOnInTheSameFileAfterAReload(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	section := w.section(secretFile(t, oldSecret), nil)
	n, log := audited(t, section)
	servers := section["Servers"].(map[string]any)
	servers["new"] = like(servers["pacs"], "Scope", "new")
	if _, err := n.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := get(n, "/new/studies").Code; got != http.StatusOK {
		t.Errorf("status %d", got)
	}
	if e := log.find(t, "token_acquired")[0]; e["server"] != "new" {
		t.Errorf("%v", e)
	}
	if all := log.find(t, "reloaded"); len(all) != 1 || fmt.Sprint(all[0]["added"]) != "[new]" || len(log.find(t, "started")) != 1 {
		t.Errorf("%v", all)
	}
}

// A full disk is said where operators look, and images go out.
func TestAudit_AFullDiskStopsNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	n, logs := started(t, w.section(secretFile(t, oldSecret), map[string]any{"SecurityLog": "/dev/full"}))
	eventually(t, func() error {
		if st := n.status(t.Context()); !strings.Contains(strings.Join(st.Reasons, ", "), "security log") {
			return fmt.Errorf("status %+v", st)
		}
		return nil
	})
	if rec := query(n); rec.Code != http.StatusOK {
		t.Errorf("status %d", rec.Code)
	}
	if got := strings.Count(logs.String(), "security log cannot be written"); got != 1 {
		t.Errorf("said %d times:\n%s", got, logs)
	}
}
