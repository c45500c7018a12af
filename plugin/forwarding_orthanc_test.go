//go:build orthanc && cgo

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// indexingArchive stores uploads and lists them in queries, one instance per page.
type indexingArchive struct {
	mu      sync.Mutex
	isFull  bool
	hides   bool     // Queries find nothing, although uploads are confirmed.
	stored  []string // SOP Instance UIDs
	queries int

	duringNextUpload func()
}

// forwardedUID matches the SOP Instance UIDs that Orthanc generates.
var forwardedUID = regexp.MustCompile(`1\.2\.276\.0\.7230010\.3\.1\.4\.[0-9.]+`)

func (a *indexingArchive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/dicom+json")
	var received []string
	if r.Method == http.MethodPost {
		_, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
		parts := multipart.NewReader(r.Body, params["boundary"])
		for part, err := parts.NextPart(); err == nil; part, err = parts.NextPart() {
			file, _ := io.ReadAll(part)
			received = append(received, string(forwardedUID.Find(file)))
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.Method == http.MethodPost && a.duringNextUpload != nil {
		a.duringNextUpload()
		a.duringNextUpload = nil
	}
	switch offset, _ := strconv.Atoi(r.URL.Query().Get("offset")); {
	case r.Method == http.MethodPost && a.isFull:
		w.WriteHeader(http.StatusInsufficientStorage)
	case r.Method == http.MethodPost:
		var receipts []string
		for _, uid := range received {
			receipts = append(receipts, `{"00081155": {"vr": "UI", "Value": ["`+uid+`"]}}`)
		}
		a.stored = append(a.stored, received...)
		fmt.Fprintf(w, `{"00081199": {"vr": "SQ", "Value": [%s]}}`, strings.Join(receipts, ","))
	case a.hides || offset >= len(a.stored):
		a.queries++
		w.WriteHeader(http.StatusNoContent)
	default:
		fmt.Fprintf(w, `[{"00080018": {"vr": "UI", "Value": [%q]}}]`, a.stored[offset])
	}
}

func (a *indexingArchive) locked(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// documentedLuaScript saves all Lua blocks of the page on forwarding as one script.
func documentedLuaScript(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../docs/operations/forwarding.md")
	if err != nil {
		t.Fatal(err)
	}
	var script []byte
	for _, block := range regexp.MustCompile("(?s)```lua\n(.*?)```").FindAllSubmatch(page, -1) {
		script = append(script, block[1]...)
	}
	file := filepath.Join(t.TempDir(), "forward.lua")
	if err := os.WriteFile(file, script, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// awaitInstances waits until Orthanc has exactly the given instances.
func (l resendLab) awaitInstances(want ...string) {
	l.t.Helper()
	eventually(l.t, func() error {
		var got []string
		if err := l.Get(l.t.Context(), "/instances", &got); err != nil || !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("Orthanc has %q, want %q (%w)", got, want, err)
		}
		return nil
	})
}

// addInstance adds an instance to a study, and returns its ID.
func (l resendLab) addInstance(study string) string {
	l.t.Helper()
	var created struct{ ID string }
	if err := l.Post(l.t.Context(), "/tools/create-dicom", map[string]any{"Parent": study, "Tags": json.RawMessage("{}")}, &created); err != nil {
		l.t.Fatal(err)
	}
	return created.ID
}

func TestLibraryForwarding_TheDocumentedScriptDeletesOnlyConfirmedInstances(t *testing.T) {
	t.Parallel()
	provider, archive := newSwitchableArchive(t), new(indexingArchive)
	server := httptest.NewServer(archive)
	t.Cleanup(server.Close)
	settings := provider.settings(map[string]string{"archive": "archive"})
	section := settings["DicomWebOAuth"].(map[string]any)
	section["Resend"], section["Servers"].(map[string]any)["archive"].(map[string]any)["Url"] = true, server.URL
	settings["LuaScripts"], settings["StableAge"] = []string{documentedLuaScript(t)}, 1
	l := resendLab{startOrthanc(t, libraryPath(t), settings), t, provider}
	l.awaitRegistration(t, 0)
	awaitArchive := func(what string, condition func() bool) {
		t.Helper()
		eventually(t, func() (err error) {
			archive.locked(func() {
				if !condition() {
					err = fmt.Errorf("the archive has not seen %s", what)
				}
			})
			return err
		})
	}

	// A study that the archive confirms but does not list is forwarded and kept.
	archive.locked(func() { archive.hides = true })
	unlisted, _ := l.createStudy(t, "unlisted")
	awaitArchive("an upload", func() bool { return len(archive.stored) == 1 })
	l.skipUnlessJobsListResources(t, reportsRunningJobs)
	awaitArchive("a query", func() bool { return archive.queries > 0 })

	// A study whose upload fails is kept. Its job also shows that the script has finished above.
	archive.locked(func() { archive.hides, archive.isFull = false, true })
	first, study := l.createStudy(t, "delayed")
	second := l.addInstance(study)
	eventually(t, func() error {
		if list := l.listUnsent(""); len(list) != 1 || list[0].Instances != 2 {
			return fmt.Errorf("the unsent studies are %+v", list)
		}
		return nil
	})
	l.awaitInstances(unlisted, first, second)

	// A new study is deleted once it has arrived, and the delayed one once it has been resent.
	archive.locked(func() { archive.isFull = false })
	l.createStudy(t, "prompt")
	l.awaitInstances(unlisted, first, second)
	l.post(adminRoot + "resend")
	l.awaitInstances(unlisted)
	awaitArchive("all four instances", func() bool { return len(archive.stored) == 4 })
	eventually(t, func() error {
		if list := l.listUnsent(""); len(list) > 0 {
			return fmt.Errorf("studies that have arrived are listed: %+v", list)
		}
		return nil
	})

	// An instance that is overwritten during its upload is kept until the new version has been sent.
	archive.locked(func() {
		corrected, _ := l.createStudy(t, "corrected")
		archive.duringNextUpload = func() {
			file, err := l.Do(t.Context(), http.MethodGet, "/instances/"+corrected+"/file", "", nil)
			if err == nil {
				_, err = l.Do(t.Context(), http.MethodPost, "/instances", "application/dicom", bytes.NewReader(file))
			}
			if err != nil {
				t.Error(err)
			}
		}
	})
	awaitArchive("both versions", func() bool { return len(archive.stored) == 6 })
	l.awaitInstances(unlisted)
	l.stopCleanly(t)
}
