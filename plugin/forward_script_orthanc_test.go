//go:build orthanc && cgo

package main

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// This file tests deploy/lua/forward.lua.

const (
	longAgo = "20000101T000000"
	// neverStable is a StableAge with which only the sweep sends studies.
	neverStable = 3600
)

// forwardingLab is an Orthanc with the forwarding script. Its storage survives restarts.
type forwardingLab struct {
	resendLab
	library  string
	settings map[string]any
}

func newForwardingLab(t *testing.T, library string) *forwardingLab {
	t.Helper()
	archive := newSwitchableArchive(t)
	archive.accept(true)
	storage := t.TempDir()
	settings := archive.settings(map[string]string{"archive": "archive"})
	maps.Copy(settings, map[string]any{
		"StorageDirectory": storage, "IndexDirectory": storage, "SyncStorageArea": false,
		"ConcurrentJobs": 1, "StableAge": 1, "LuaHeartBeatPeriod": 1,
	})
	l := &forwardingLab{t: t, archive: archive, library: library, settings: settings}
	l.editScript(longAgo)
	return l
}

// editScript sets SINCE for the next start, and replaces further pairs of text.
func (l *forwardingLab) editScript(since string, replacements ...string) {
	l.t.Helper()
	script, err := os.ReadFile("../deploy/lua/forward.lua")
	if err != nil {
		l.t.Fatal(err)
	}
	edits := strings.NewReplacer(append(replacements, "local SINCE = ''", "local SINCE = '"+since+"'")...)
	l.settings["LuaScripts"] = []string{writeScript(l.t, "forward.lua", edits.Replace(string(script)))}
}

// restart stops Orthanc normally, if it is running, and starts it.
func (l *forwardingLab) restart() {
	l.t.Helper()
	if l.orthancProcess != nil {
		l.stopCleanly(l.t)
		if strings.Contains(l.logText(), "Cannot execute a Lua command") {
			l.t.Error("the script has failed")
		}
	}
	l.orthancProcess = startOrthanc(l.t, l.library, l.settings)
}

func (l *forwardingLab) canSweep() bool {
	l.t.Helper()
	var system struct {
		Capabilities struct{ HasExtendedFind bool }
	}
	if err := l.Get(l.t.Context(), "/system", &system); err != nil {
		l.t.Fatal(err)
	}
	return system.Capabilities.HasExtendedFind
}

// restartAndSweep restarts Orthanc, and checks the numbers that the sweep logs.
func (l *forwardingLab) restartAndSweep(checked, sent int) {
	l.t.Helper()
	l.restart()
	if !l.canSweep() {
		testenv.NeedsNewerOrthanc(l.t, "this one cannot sort studies")
	}
	// Orthanc's log can have a line before its line feed, so the test waits for the whole of it.
	l.awaitScriptLog(fmt.Sprintf("the sweep has finished; studies checked: %d, submitted: %d\n", checked, sent))
}

func (l *forwardingLab) awaitScriptLog(text string) {
	l.t.Helper()
	eventually(l.t, func() error {
		if !strings.Contains(l.logText(), "forward.lua: "+text) {
			return fmt.Errorf("the script has not logged %q", text)
		}
		return nil
	})
}

// awaitStored waits until the archive has received one image for each name since the last call.
func (l *forwardingLab) awaitStored(patients ...string) {
	l.t.Helper()
	var got []string
	eventually(l.t, func() error {
		for _, entry := range l.archive.takeStored() {
			got = append(got, strings.TrimPrefix(entry, "archive:"))
		}
		if slices.Sort(got); !slices.Equal(got, patients) {
			return fmt.Errorf("the archive has received %q, want %q", got, patients)
		}
		return nil
	})
	l.awaitJobs(0, pending, running)
}

// awaitNextSecond returns the next value of Orthanc's clock, which counts seconds.
func (l *forwardingLab) awaitNextSecond() string {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next) + 50*time.Millisecond) // Orthanc reads a coarse clock, which lags.
	return next.UTC().Format("20060102T150405")
}

func (l *forwardingLab) addImage(study string) {
	l.t.Helper()
	if err := l.Post(l.t.Context(), "/tools/create-dicom", map[string]any{"Parent": study, "Tags": struct{}{}}, nil); err != nil {
		l.t.Fatal(err)
	}
}

// queueStudy creates a study while uploads are held, and returns the job that the script submits.
func (l *forwardingLab) queueStudy(patient string) string {
	l.t.Helper()
	before := l.jobsIn(pending, running)
	l.study(patient)
	after := l.awaitJobs(len(before)+1, pending, running)
	return slices.DeleteFunc(after, func(job string) bool { return slices.Contains(before, job) })[0]
}

func (l *forwardingLab) testNewStudiesWithoutSince() {
	l.editScript("")
	l.settings["DicomWeb"] = map[string]any{"Root": "/web/"}
	l.restart()
	l.awaitScriptLog("WARNING: a restart can skip studies, because SINCE is not set")
	study := l.study("original")
	l.awaitStored("original")

	var anonymized struct{ ID string }
	request := map[string]any{"Replace": map[string]string{"PatientID": "<research-patient>"}, "Force": true}
	if err := l.Post(l.t.Context(), "/studies/"+study+"/anonymize", request, &anonymized); err != nil {
		l.t.Fatal(err)
	}
	l.awaitScriptLog("study " + anonymized.ID + " is not sent, because it is an anonymized copy")
	l.addImage(study)
	l.awaitStored("original", "original")

	l.editScript(longAgo)
	if l.restart(); !l.canSweep() {
		l.awaitScriptLog("WARNING: a restart can skip studies, because the sweep needs Orthanc 1.12")
		return
	}
	l.awaitScriptLog("the sweep has finished; studies checked: 2, submitted: 0")
}

func (l *forwardingLab) testUnstableStudiesAndLateImages() {
	l.settings["StableAge"] = neverStable
	l.settings["CheckRevisions"] = true
	l.settings["LimitFindResults"] = 2
	l.settings["LuaHeartBeatPeriod"] = 0
	l.restartAndSweep(0, 0)
	first := l.study("a")
	l.study("b")
	l.study("c")
	l.awaitNextSecond()
	l.restartAndSweep(3, 3)
	l.awaitStored("a", "b", "c")

	l.addImage(first)
	l.awaitNextSecond()
	l.settings["LuaHeartBeatPeriod"] = 1
	l.restartAndSweep(3, 1)
	l.awaitStored("a", "a")
	l.settings["LuaHeartBeatPeriod"] = 0
	l.restartAndSweep(3, 0)
}

func (l *forwardingLab) testOldStudies() {
	l.settings["StableAge"] = neverStable
	l.restartAndSweep(0, 0)
	l.study("old")
	since := l.awaitNextSecond()
	l.editScript(since)
	l.study("new")
	l.awaitNextSecond()
	l.restartAndSweep(1, 1)
	l.awaitStored("new")

	l.editScript(longAgo, "local SWEEP_DAYS = 7", "local SWEEP_DAYS = 0")
	l.restartAndSweep(1, 0)

	// The script reads unsorted pages, as it does with some database plugins.
	l.editScript(since, ".HasExtendedFind", ".Absent", "limit=200", "limit=1")
	l.restartAndSweep(1, 0)
}

func (l *forwardingLab) testCancelledAndDroppedStudies() {
	l.settings["JobsHistorySize"] = 1 // Orthanc forgets the job that is cancelled first.
	l.restartAndSweep(0, 0)
	l.archive.accept(false)
	dropped := l.study("dropped")
	eventually(l.t, l.unsentCountIs(l.t, 1))
	l.actOnUnsent("drop", admin.UnsentSelection{Study: dropped}, 1)

	release := l.archive.hold()
	runningJob := l.queueStudy("running")
	l.awaitJobs(1, running)
	l.cancel(l.queueStudy("queued"))
	l.cancel(runningJob)
	release()
	l.awaitJobs(0, pending, running)
	l.restartAndSweep(3, 0)
}

func (l *forwardingLab) testQueuedAndPausedJobs() {
	l.restartAndSweep(0, 0)
	l.skipUnlessJobsListResources(l.t, reportsQueuedJobs)
	release := l.archive.hold()
	l.queueStudy("running")
	l.awaitJobs(1, running)
	l.post("/jobs/" + l.queueStudy("paused") + "/pause")
	l.queueStudy("queued")
	l.restartAndSweep(3, 2)
	release()
	if held := l.listUnsent("state=held"); len(held) != 1 {
		l.t.Errorf("the held studies are %+v, want the paused one", held)
	}
}

// With a sidecar, the archive is an ordinary server of the DICOMweb plugin too.
func (l *forwardingLab) testFailureThatNoPluginLists() {
	maps.Copy(l.settings, l.archive.settings(map[string]string{"other": "other"}))
	l.settings["DicomWeb"] = map[string]any{"Servers": map[string]any{"archive": []string{l.archive.URL + "/archive/"}}}
	l.settings["UserMetadata"] = map[string]int{"Mark": 4200, "Dropped": 7950, "Delivered": 7951}
	l.restartAndSweep(0, 0)
	l.archive.accept(false)
	l.study("failed")
	dropped, resent, changed := l.study("dropped"), l.study("resent"), l.study("changed")
	givenUp := l.study("given-up")
	l.awaitJobs(5, failure)
	l.mustCall(l.t, http.MethodPut, "/studies/"+givenUp+"/metadata/"+droprecord.Metadata, `{"archive": ["11111111-aaaaaaaa"], "archive/given_up": ["11111111-aaaaaaaa"]}`)
	l.mustCall(l.t, http.MethodPut, "/studies/"+dropped+"/metadata/"+droprecord.Metadata, `{"archive": ["11111111-aaaaaaaa"]}`)
	l.recordDelivery(resent, l.mustCall(l.t, http.MethodGet, "/studies/"+resent+"/metadata/LastUpdate", ""))
	l.recordDelivery(changed, longAgo)
	l.archive.accept(true)
	l.restartAndSweep(5, 3)
	l.awaitStored("changed", "failed", "given-up")
	l.restartAndSweep(5, 0)
}

// recordDelivery does what the command resend does after the script has asked for it.
func (l *forwardingLab) recordDelivery(study, lastUpdate string) {
	l.t.Helper()
	record := "/studies/" + study + "/metadata/7951"
	eventually(l.t, func() error { return l.Get(l.t.Context(), record, new(any)) })
	l.mustCall(l.t, http.MethodPut, record, `{"archive": "`+lastUpdate+`"}`)
}

func (l *forwardingLab) testUnknownServer() {
	l.editScript(longAgo, "local SERVER = 'archive'", "local SERVER = 'archiv'")
	l.restart()
	l.awaitScriptLog(`WARNING: nothing can be sent, because Orthanc has no DICOMweb server "archiv"`)
	l.editScript("")
	l.restart()
	if l.awaitScriptLog("WARNING: a restart can skip studies"); strings.Contains(l.logText(), "nothing can be sent") {
		l.t.Error("the script warns of a server that exists")
	}
}

func (l *forwardingLab) testOtherScripts() {
	own := l.settings["LuaScripts"].([]string)[0]
	l.settings["LuaScripts"] = []string{own, writeScript(l.t, "site.lua", "function OnStableStudy() end\nfunction Initialize() end\n")}
	l.restart()
	if l.canSweep() { // Older Orthancs have no heartbeat, which is the only function that is left.
		l.awaitScriptLog(`WARNING: studies may not be sent to "archive", because another script has replaced OnStableStudy`)
	}
	l.settings["LuaScripts"] = []string{own, own}
	l.restart()
	l.awaitScriptLog("WARNING: OnStableStudy of an earlier script no longer runs")
	l.settings["LuaScripts"] = []string{own}
	l.restart()
	l.study("a")
	l.awaitStored("a")
	if strings.Contains(l.logText(), "merge the scripts") {
		l.t.Error("the script warns although it is the only one")
	}
}

// The Python plugin denies the routes as Orthanc's authorization plugin does for a caller without a token.
func (l *forwardingLab) testSweepBehindAuthorization() {
	requirePythonPlugin(l.t)
	l.settings["StableAge"] = neverStable
	l.restartAndSweep(0, 0)
	l.study("skipped")
	l.awaitNextSecond()
	l.settings["Plugins"] = []string{l.library, proctest.FindTools().DicomWeb, filepath.Join(filepath.Dir(proctest.FindTools().DicomWeb), "libOrthancPython.so")}
	l.settings["PythonScript"] = writeScript(l.t, "deny.py", `import orthanc
for route in ("/tools/find", "/studies/.*"):
    orthanc.RegisterRestCallback(route, lambda output, uri, **request: output.SendHttpStatusCode(403))
`)
	l.restartAndSweep(1, 1)
	l.awaitStored("skipped")
}

func TestLibraryForwarding(t *testing.T) {
	t.Parallel()
	library := libraryPath(t)
	for name, test := range map[string]func(*forwardingLab){
		"sends new studies without SINCE, but no anonymized copies": (*forwardingLab).testNewStudiesWithoutSince,
		"sends unstable studies and late images once":               (*forwardingLab).testUnstableStudiesAndLateImages,
		"skips studies before SINCE and before the sweep's period":  (*forwardingLab).testOldStudies,
		"skips cancelled and dropped studies":                       (*forwardingLab).testCancelledAndDroppedStudies,
		"repeats queued and running jobs, but no paused ones":       (*forwardingLab).testQueuedAndPausedJobs,
		"warns if scripts replace each other's functions":           (*forwardingLab).testOtherScripts,
		"sweeps although another plugin denies the routes":          (*forwardingLab).testSweepBehindAuthorization,
		"warns of an unknown server":                                (*forwardingLab).testUnknownServer,
		"repeats a failed job that is neither listed nor resent":    (*forwardingLab).testFailureThatNoPluginLists,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newForwardingLab(t, library))
		})
	}
}
