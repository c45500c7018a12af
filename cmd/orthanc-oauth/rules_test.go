package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// setRules changes the settings of the plugin's server, and reloads.
func (l *sendLab) setRules(settings map[string]any) {
	l.t.Helper()
	editServers(l.t, l.configFile, func(servers map[string]any) { maps.Copy(servers["archive"].(map[string]any), settings) })
	wantTexts(l.t, l.operate("reload"), exitOK)
}

// editServers changes the Servers in the file of a plugin or a sidecar.
func editServers(t *testing.T, path string, edit func(servers map[string]any)) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	var file map[string]any
	must(t, json.Unmarshal(text, &file))
	edit(file["DicomWebOAuth"].(map[string]any)["Servers"].(map[string]any))
	text, err = json.Marshal(file)
	must(t, err)
	must(t, os.WriteFile(path, text, 0o600))
}

func (l *sendLab) operate(args string) commandResult {
	return runCommand(l.t, "", slices.Concat(strings.Fields(args), []string{l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile})...)
}

// storeChanged stores a stable study with two series of one image each. Change is applied to both, in their order.
func (l *sendLab) storeChanged(number int, change func(series int, image *idptest.Instance)) (id string) {
	l.t.Helper()
	for series, image := range proctest.SyntheticStudy(number, 2) {
		change(series, &image)
		image.Raw = image.Encode(16)
		id = l.store(l.orthanc, []idptest.Instance{image})
	}
	l.must(l.orthanc.AwaitStable(l.t.Context(), id))
	return id
}

func (l *sendLab) storeOfPatient(number int, patient string) string {
	l.t.Helper()
	return l.storeChanged(number, func(_ int, image *idptest.Instance) { image.PatientID = patient })
}

// awaitUnsent waits until the list has exactly these studies, each with its state and hold.
func (l *sendLab) awaitUnsent(want map[string]string) {
	l.t.Helper()
	l.eventually(func(ctx context.Context) error {
		var list struct{ Data admin.UnsentList }
		err := l.orthanc.Get(ctx, "/dicomweb-oauth/unsent", &list)
		got := map[string]string{}
		for _, s := range list.Data.Studies {
			got[s.Study] = strings.TrimSpace(fmt.Sprint(s.State, " ", s.Hold))
		}
		if err == nil && !maps.Equal(got, want) {
			err = fmt.Errorf("the list has %v, want %v", got, want)
		}
		return err
	})
}

// hideFiles makes the files of a study unreadable.
func (l *sendLab) hideFiles(study string) (restore func()) {
	l.t.Helper()
	var images []struct{ FileUUID string }
	l.must(l.orthanc.Get(l.t.Context(), "/studies/"+study+"/instances", &images))
	var files []string
	for _, image := range images {
		found, err := filepath.Glob(filepath.Join(filepath.Dir(l.configFile), "*", "??", "??", image.FileUUID))
		if err != nil || len(found) != 1 {
			l.t.Fatalf("the image has the files %q: %v", found, err)
		}
		l.must(os.Rename(found[0], found[0]+".hidden"))
		files = append(files, found[0])
	}
	return func() {
		for _, file := range files {
			l.must(os.Rename(file+".hidden", file))
		}
	}
}

func TestSelection_SaysWhatItsPatternsMiss(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	l.storeChanged(1, func(series int, image *idptest.Instance) { image.PatientName = []string{"", "FANTOME"}[series] })
	undated := l.storeChanged(2, func(_ int, image *idptest.Instance) { image.StudyDate = "" })
	mistyped := l.storeOfPatient(3, "RES503")

	l.expectSend("--all --dry-run --exclude PatientName=fantôme", exitFailed, 0, "Excluded: 1 study with", "To send: 2 studies")
	for _, flag := range []string{"--match StudyDate=2026*", "--exclude StudyDate=-20191231"} {
		l.expectSend("--all --dry-run "+flag, exitFailed, 0, "Undated: 1 study", undated, "--from", "To send: 2 studies")
	}
	l.expectSend(`--all --yes --match PatientID=RES503\res503 --match PatientID=7`, exitInconclusive, 0, "no study in Orthanc has PatientID=res503 or PatientID=7")
	l.expect("archive --all --match PatientID=RES503 --match PatientName=*", exitFailed, "1 missing")
	l.expectSend("--all --dry-run --match ModalitiesInStudy=OT,CAT", exitFailed, 0, "No match: no study of the selection has ModalitiesInStudy=CAT", "To send: 3 studies")

	l.expect("archive --all --exclude PatientID=RES-*", exitFailed, "3 missing", "almost matches: "+mistyped)
	l.expectSend("--all --yes --exclude PatientID=RES-*", exitInconclusive, 0, "almost matches 1 study", mistyped)
	l.storeOfPatient(4, "RES-504")
	l.expectSend("--all --dry-run --exclude PatientID=RES-*", exitFailed, 0, "almost matches: "+mistyped, "To send: 3 studies")
}

func TestRules_BindVerifyAndSend(t *testing.T) {
	t.Parallel()
	l := startSendLabWith(t, true, map[string]any{"MaximumStorageCacheSize": 0})
	l.setRules(map[string]any{"Match": []string{"ModalitiesInStudy=OT"}, "Exclude": []string{"PatientID=RES-*", "PatientName=*phantom*"}})
	research := l.storeOfPatient(1, "RES-1")
	l.storeChanged(2, func(_ int, image *idptest.Instance) { image.Modality = "MR" })
	l.expectSend("--all --yes", exitOK, 0, "Exclude PatientID=RES-* has left out 1 study", "Match ModalitiesInStudy=OT has left out 1 study", "To send: nothing")
	l.expect("archive --all", exitOK, "PatientName=*phantom* has left out 0 studies")
	for _, flags := range []string{"--all --yes --match ModalitiesInStudy=MR", "--all --yes --match PatientID=RES-1", l.writeList(research)} {
		l.expectSend(flags, exitInconclusive, 0, "cannot override")
	}

	l.storeOfPatient(3, "RES503")
	restore := l.hideFiles(l.storeOfPatient(4, "P4"))
	l.expectSend("--all --yes", exitInconclusive, 2, "Similar:", "1 study, not checked")
	l.expect("archive --all", exitInconclusive, "0 missing, 0 incomplete, 1 unchecked")
	restore()

	got := l.sendThrough("--all --yes", func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/dicomweb-oauth/servers" {
			w.WriteHeader(http.StatusForbidden)
		}
		return r.URL.Path == "/dicomweb-oauth/servers" || r.URL.Path == "/plugins/dicomweb-oauth"
	})
	wantTexts(t, got, exitInconclusive, "which studies belong")
	var isChanged atomic.Bool
	got = l.sendThrough("--all --yes", func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/tags") && !isChanged.Swap(true) {
			l.setRules(map[string]any{"Exclude": []string{"PatientID=P4"}})
		}
		return false
	})
	if !strings.Contains(strings.Join(strings.Fields(got.errOut), " "), "rules of the server \"archive\" have changed") || l.uploadedImages.Load() != 2 {
		t.Errorf("send has uploaded %d images:\n%s%s", l.uploadedImages.Load(), got.out, got.errOut)
	}
	wantTexts(t, l.operate("status"), exitOK, "Match: ModalitiesInStudy=OT. Exclude: PatientID=P4.")
}

// Depending on the DICOMweb plugin, either the engine or the command resends.
func TestRules_BindTheScriptAndResend(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs("../../deploy/lua/forward.lua")
	must(t, err)
	l := startSendLabWith(t, true, map[string]any{"LuaScripts": []string{script}, "MaximumStorageCacheSize": 0, "StableAge": 2})
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, _ string) bool {
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
		return r.Method == http.MethodPost
	})
	early := l.storeOfPatient(1, "RES-1")
	l.awaitUnsent(map[string]string{early: "waiting"})
	l.setRules(map[string]any{"Exclude": []string{"PatientID=RES-*", "PatientName=*phantom*"}})
	l.storeOfPatient(2, "RES-2")
	unreadable := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	restore := l.hideFiles(unreadable)
	l.awaitUnsent(map[string]string{early: "waiting", unreadable: "waiting"})
	restore()

	l.intercept.Store(nil)
	l.operate("resend --yes")
	l.awaitUnsent(map[string]string{early: "held left_out"})
	l.operate("unsent resend --state held --yes")
	l.awaitUnsent(map[string]string{early: "held left_out"})
	if list := l.operate("unsent"); l.uploadedImages.Load() != 1 || strings.Contains(list.out, "orthanc-oauth unsent resend") || !strings.Contains(list.out, "unsent drop") {
		t.Errorf("%d images were uploaded, and the list is:\n%s", l.uploadedImages.Load(), list.out)
	}
	if status := l.operate("status"); !strings.Contains(status.out, "left out 1 new study since Orthanc started, and have held 1 unsent study") || strings.Contains(status.out, "old copy") {
		t.Errorf("the status is:\n%s", status.out)
	}
	l.operate("unsent resend --yes --study " + early)
	l.awaitUnsent(map[string]string{})
	if l.uploadedImages.Load() != 3 {
		t.Errorf("%d images were uploaded", l.uploadedImages.Load())
	}
}
