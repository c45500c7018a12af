package main

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// The tests of package plugin show that the script's sweep respects these records.
func TestResend_TellsTheScriptOnlyOfAStudyThatHasArrivedWhole(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../deploy/lua/forward.lua")
	must(t, err)
	script := filepath.Join(t.TempDir(), "forward.lua")
	writePrivateFile(t, script, strings.Replace(string(source), "SERVER = 'archive'", "SERVER = 'cloud'", 1))
	l := startSidecarLabWith(t, map[string]any{"LuaScripts": []string{script}, "CheckRevisions": true, "OverwriteInstances": true, "UserMetadata": map[string]int{"Delivered": 7951}})
	readRecord := func(study string) (record map[string]string, err error) {
		text, err := l.orthanc.Do(t.Context(), http.MethodGet, "/studies/"+study+"/metadata/7951", "", nil)
		if err == nil {
			err = json.Unmarshal(text, &record)
		}
		return record, err
	}
	storeAndAwaitFailure := func(number int) []proctest.StoredInstance {
		images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(number, 2))
		l.must(err)
		waitfor.Success(t, waitfor.HangTimeout, func() error { _, err := readRecord(images[0].ParentStudy); return err })
		return images
	}
	l.failWith(isFull)
	whole := storeAndAwaitFailure(1)[0].ParentStudy
	l.sidecar.Stop() // The list misses the script's next two jobs, and then gets one image of each study.
	partial, completed := storeAndAwaitFailure(2)[0], storeAndAwaitFailure(3)[0]
	l.restart(func(page string) string { return page })
	l.store(l.archive, proctest.SyntheticStudy(3, 2)[1:])
	l.failJob(resources(partial.ID, completed.ID))

	l.run("resend --yes", exitOK, 4, "3 studies have arrived")
	for study, isWhole := range map[string]bool{whole: true, partial.ParentStudy: false, completed.ParentStudy: true} {
		var current struct{ LastUpdate string }
		if isWhole {
			l.must(l.orthanc.Get(t.Context(), "/studies/"+study, &current))
		}
		if record, err := readRecord(study); !maps.Equal(record, map[string]string{"cloud": current.LastUpdate}) {
			t.Errorf("the record of %s is %v, want %q: %v", study, record, current.LastUpdate, err)
		}
	}

	// The archive confirms the earlier version of an image that is overwritten during the resend.
	l.failWith(isFull)
	overwritten := storeAndAwaitFailure(4)[0].ParentStudy
	l.failWith(func(w http.ResponseWriter, r *http.Request) {
		l.failWith(nil)
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if _, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(4, 1)); err != nil {
			t.Error(err)
		}
		l.serve(w, r)
	})
	got := runCommand(t, "", "resend", "--yes", "--sidecar="+l.fleet.Dir()+"/sidecar.json", "--orthanc", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile)
	wantTexts(t, got, exitOK, "1 study has arrived")
	if record, err := readRecord(overwritten); err != nil || record["cloud"] != "" {
		t.Errorf("the record of a study that has changed is %v: %v", record, err)
	}
}
