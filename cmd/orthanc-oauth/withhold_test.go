package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

var withholdCommandPattern = regexp.MustCompile(`orthanc-oauth unsent drop .*--withhold.*`)

// pasteWithholdCommand gives a shell the command with --withhold that a drop has printed, up to the end of its line.
func pasteWithholdCommand(t *testing.T, drop commandResult) commandResult {
	t.Helper()
	line := withholdCommandPattern.FindString(drop.out)
	if line == "" {
		t.Fatalf("the drop prints no command with --withhold:\n%s", drop.out)
	}
	return runInShell(t, line)
}

func runInShell(t *testing.T, line string) commandResult {
	t.Helper()
	binary, _ := fleettest.RequireProduct(t)
	folder := t.TempDir()
	must(t, os.Symlink(binary, filepath.Join(folder, "orthanc-oauth")))
	shell := exec.CommandContext(t.Context(), "sh", "-c", line)
	shell.Env = append(shell.Environ(), "PATH="+folder)
	out, _ := shell.CombinedOutput() // The caller checks the exit code.
	return commandResult{code: shell.ProcessState.ExitCode(), out: string(out)}
}

// awaitArchive waits until the archive has exactly these numbers of images, by study.
func (l *verifyLab) awaitArchive(want map[string]int) {
	l.t.Helper()
	waitfor.Success(l.t, waitfor.HangTimeout, func() error {
		var series []struct {
			ParentStudy string
			Instances   []string
		}
		l.must(l.archive.Get(l.t.Context(), "/series?expand", &series))
		got := map[string]int{}
		for _, s := range series {
			got[s.ParentStudy] += len(s.Instances)
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("the archive has %v, want %v", got, want)
		}
		return nil
	})
}

// awaitSkip waits until forward.lua has logged that it does not send a study.
func (l *verifyLab) awaitSkip(study, reason string) {
	l.t.Helper()
	line := "study " + study + " is not sent, because " + reason
	waitfor.Success(l.t, waitfor.HangTimeout, func() error {
		if log := l.orthanc.Log(1 << 20); !strings.Contains(log, line) {
			return fmt.Errorf("Orthanc's log lacks %q:\n%s", line, log)
		}
		return nil
	})
}

func (l *verifyLab) writeDropRecord(study, text string) {
	l.t.Helper()
	_, err := l.orthanc.Do(l.t.Context(), http.MethodPut, "/studies/"+study+"/metadata/"+droprecord.Metadata, "", strings.NewReader(text))
	l.must(err)
}

// addServer gives the plugin a further server with the same archive, and reloads.
func (l *sendLab) addServer(name string) {
	l.t.Helper()
	editServers(l.t, l.configFile, func(servers map[string]any) { servers[name] = servers["archive"] })
	wantTexts(l.t, l.operate("reload"), exitOK)
	l.eventually(func(ctx context.Context) error { return l.orthanc.CheckServerRegistered(ctx, name) })
}

func (l *sendLab) fillArchive() {
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, _ string) bool {
		if r.Method == http.MethodPost {
			isFull(w, r)
		}
		return r.Method == http.MethodPost
	})
}

// countListedImages counts the images that the sidecar has seen in the failed uploads of a study.
func (l *sidecarLab) countListedImages(study string) int {
	l.t.Helper()
	var list struct{ Data admin.UnsentList }
	l.must(l.sidecar.Get(l.t.Context(), "/dicomweb-oauth/unsent?study="+study, &list))
	return list.Data.Studies[0].Instances
}

func TestDrop_WithholdKeepsAStudyFromForwardUntilItIsUndone(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.setRules(map[string]any{"Forward": true})
	partial := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	l.awaitArchive(map[string]int{partial: 2})
	l.fillArchive()
	listed := l.store(l.orthanc, proctest.SyntheticStudy(2, 2))
	wanted := l.store(l.orthanc, proctest.SyntheticStudy(3, 2))
	l.awaitUnsent(map[string]string{listed: "waiting", wanted: "waiting"})
	arriving := l.store(l.orthanc, proctest.SyntheticStudy(4, 2))
	for _, study := range []string{arriving, listed, listed, proctest.SyntheticStudy(1, 1)[0].Study} {
		wantTexts(t, l.operate("unsent drop --withhold --study "+study), exitOK, "from every server", "what has arrived stays in the archive")
	}

	l.intercept.Store(nil)
	for _, number := range []int{1, 2, 4, 3} { // The wanted study comes last, so the others have had their turn when it is complete.
		l.store(l.orthanc, proctest.SyntheticStudy(number, 3)[2:])
	}
	wantTexts(t, l.operate("resend"), exitOK)
	l.awaitArchive(map[string]int{partial: 2, wanted: 3})
	l.awaitUnsent(map[string]string{})
	l.must(l.orthanc.AwaitStable(t.Context(), wanted))
	wantTexts(t, l.operate("status"), exitOK)
	l.expect("archive --all --dropped", exitOK, "3 dropped", partial+" dropped 0 of 3, and 1 dropped")
	l.expectSend(l.writeList(partial, listed, arriving), exitOK, 0, "3 studies, withheld")

	wantTexts(t, l.operate("unsent drop --undo --study "+listed), exitOK)
	l.expectSend("--all --yes", exitOK, 3)
	l.awaitArchive(map[string]int{partial: 2, wanted: 3, listed: 3})
}

func TestDrop_WithholdCoversALaterServerUnlessItNamesOne(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	ids := l.storeStudies(3)
	for _, args := range []string{"--study " + exampleStudy, "--study 1.2.3.99", "--study ACCESSION", "--server typo --study " + ids[2], "--server unknown --study " + ids[2]} {
		if got := l.operate("unsent drop --withhold " + args); got.code != exitFailed || strings.Contains(got.out, "is marked") {
			t.Errorf("with %s, the drop exits with %d:\n%s", args, got.code, got.out)
		}
	}
	wantTexts(t, l.operate("unsent drop --withhold --study "+ids[0]), exitOK)
	var results []action.Result
	got := l.operate("unsent drop --json --withhold --server archive --study " + ids[1])
	l.must(json.Unmarshal([]byte(got.out), &results))
	if r := results[0]; r.Summary != "withheld study "+ids[1]+" from archive" || len(r.Notes) != 2 || !strings.Contains(r.Notes[0], "later images") || !strings.HasSuffix(r.Notes[1], "--undo --server archive") {
		t.Errorf("the result is %s", got.out)
	}
	l.expectSend("--all --yes", exitOK, 3, "2 studies, withheld")

	l.addServer("later")
	wantTexts(t, l.operate("send later --all --yes"), exitOK, "1 study, withheld")
	l.awaitArchive(map[string]int{ids[1]: 3, ids[2]: 3})
}

// Depending on the DICOMweb plugin, either the engine or the command resend holds the study.
func TestResend_SendsAUsersJobWithAWithheldStudyOnlyByItsNameAndServer(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.addServer("other")
	images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 3))
	l.must(err)
	study := images[0].ParentStudy
	hasBegun := make(chan struct{})
	mayEnd := make(chan struct{})
	begin := sync.OnceFunc(func() { close(hasBegun) })
	end := sync.OnceFunc(func() { close(mayEnd) })
	defer end()
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, _ string) bool {
		if r.Method == http.MethodPost {
			begin()
			<-mayEnd
			isFull(w, r)
		}
		return r.Method == http.MethodPost
	})
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/archive/stow", map[string]any{"Resources": []string{images[0].ID}, "Synchronous": false}, nil))
	<-hasBegun
	wantTexts(t, l.operate("unsent drop --withhold --study "+study), exitOK, "1 unfinished upload job", "only deleting the study in Orthanc stops it")
	end()
	l.eventually(func(context.Context) error {
		if list := l.operate("unsent"); !strings.Contains(list.out, study) {
			return fmt.Errorf("the list is:\n%s", list.out)
		}
		return nil
	})

	l.intercept.Store(nil)
	for _, command := range []string{"resend", "unsent resend --all", "unsent resend --server archive --state held", "unsent resend --study " + study} {
		l.operate(command + " --yes --wait")
		l.awaitUnsent(map[string]string{study: "held cancelled"})
		if l.uploadedImages.Load() != 0 {
			t.Fatalf("%s has sent the study", command)
		}
	}
	wantTexts(t, l.operate("unsent resend --wait --server archive --study "+study), exitOK)
	l.awaitUnsent(map[string]string{})
	l.must(l.orthanc.AwaitStable(t.Context(), study))
	l.expectSend("--all --yes", exitOK, 0, "1 study, withheld")
	l.awaitArchive(map[string]int{study: 1})
}

func TestDrop_WithholdKeepsAStudyFromTheScriptUntilItIsUndone(t *testing.T) {
	t.Parallel()
	l := startSidecarLabWith(t, map[string]any{"LuaScripts": []string{writeScriptFor(t, "cloud")}})
	partial := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	damaged := l.store(l.orthanc, proctest.SyntheticStudy(2, 2))
	l.awaitJobs("Success", 2)
	l.failWith(isFull)
	listed := l.store(l.orthanc, proctest.SyntheticStudy(3, 2))
	named := l.store(l.orthanc, proctest.SyntheticStudy(4, 2))
	wanted := l.store(l.orthanc, proctest.SyntheticStudy(5, 2))
	l.awaitJobs("Failure", 3)
	l.wantList(listed+" 2", named+" 2", wanted+" 2")
	l.failWith(nil)

	l.run("unsent drop --withhold --study "+exampleStudy, exitFailed, 0, "was not withheld", "does not have it")
	l.run("unsent drop --withhold --server cloud --study "+wanted, exitFailed, 0, "was not withheld")
	for _, study := range []string{listed, listed, partial} {
		l.run("unsent drop --withhold --study "+study, exitOK, 0, "withheld study "+study+" from every server")
	}
	got := runCommand(t, "", l.commandLine("unsent drop --study "+named)...)
	wantTexts(t, got, exitOK, "Note: the study is withheld from pacs")
	if strings.Contains(got.out, "still unsent") || strings.Contains(got.out, "upload job") {
		t.Errorf("the drop warns although no other server or job has the study:\n%s", got.out)
	}
	l.writeDropRecord(damaged, "{")
	l.wantList(wanted + " 2")
	l.run("resend", exitOK, 2)
	for number := 1; number <= 5; number++ {
		l.store(l.orthanc, proctest.SyntheticStudy(number, 3)[2:])
	}
	for _, study := range []string{partial, listed, named} {
		l.awaitSkip(study, "it is withheld")
	}
	l.awaitSkip(damaged, "its record of drops, metadata 7950, is damaged")
	l.awaitArchive(map[string]int{partial: 2, damaged: 2, wanted: 3})
	l.wantList()
	wantTexts(t, runCommand(t, "", "status", "--sidecar="+l.fleet.Dir()+"/sidecar.json"), exitOK)

	// Orthanc's server "later" stands for one that is added or renamed.
	entry := fmt.Sprintf(`{"Url": %q}`, l.archive.Base+"/dicom-web/")
	_, err := l.orthanc.Do(t.Context(), http.MethodPut, "/dicom-web/servers/later", "application/json", strings.NewReader(entry))
	l.must(err)
	l.expect("later --all", exitFailed, named+" missing 3 of 3", "1 unchecked", "2 dropped", "record of drops is damaged")

	l.run("unsent drop --undo --study "+listed, exitOK, 0)
	got = runCommand(t, "", "send", "cloud", "--all", "--yes", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile)
	wantTexts(t, got, exitInconclusive, "1 arrived", "2 studies, withheld", "1 study, not checked", "record of drops is damaged")
	l.awaitArchive(map[string]int{partial: 2, damaged: 2, wanted: 3, listed: 3})
}

func TestDrop_WithholdAtASidecarCountsAnUnfinishedJobWhoseFailureIsThenHeld(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 3))
	l.must(err)
	study := images[0].ParentStudy
	mayEnd := make(chan struct{})
	end := sync.OnceFunc(func() { close(mayEnd) })
	defer end()
	l.failWith(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		<-mayEnd
		isFull(w, r)
	})
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", map[string]any{"Resources": []string{images[0].ID}, "Synchronous": false}, nil))
	l.run("unsent drop --withhold --study "+study, exitOK, 0, "1 unfinished upload job", "only deleting the study in Orthanc stops it")
	end()
	l.awaitJobs("Failure", 1)
	l.failWith(nil)

	l.wantList(study + " 1") // The sidecar cannot read the record.
	l.run("unsent resend --yes --study "+study, exitOK, 0, "1 held study was not sent")
	l.restart(func(page string) string { return page })
	l.wantList(study + " 1 cancelled")
	l.run("unsent", exitOK, 0, "dropped or withheld")
	l.run("resend --yes", exitOK, 0, "1 held study was not sent")
	l.run("unsent resend --yes --state held", exitOK, 0, "1 held study was not sent")

	l.writeDropRecord(study, "{")
	l.run("unsent resend --yes --study "+study, exitFailed, 0, "record of drops is damaged")
	l.writeDropRecord(study, `{"/last_change": ["0"]}`)
	l.run("unsent resend --study "+study, exitOK, 1, "1 study has arrived")
	l.wantList()
}

func TestResend_OfAWithheldStudySendsOnlyTheImagesThatItsJobIsKnownToHaveHad(t *testing.T) {
	t.Parallel()
	for name, status := range map[string]int{"the archive can be asked": 0, "the archive forbids queries": http.StatusForbidden} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := startUncheckedLab(t)
			l.queryStatus.Store(int64(status))
			study := l.store(l.orthanc, studyOfSize(1, 20))
			l.run("unsent drop --withhold --study "+study, exitOK, 0)
			l.failPartly(resources(study))
			l.forgetJobs(study)
			l.run("unsent resend --yes --study "+study, exitOK, 0, "1 held study was not sent")
			l.run("unsent resend --yes --study "+study, exitOK, l.countListedImages(study))
		})
	}
}

func TestDrop_WithholdsAStudyByItsUIDAlthoughAnotherInstanceIsDown(t *testing.T) {
	t.Parallel()
	const stopped = "http://127.0.0.1:1"
	l := startSendLabWith(t, true, nil)
	images := proctest.SyntheticStudy(1, 2)
	study := l.store(l.orthanc, images)
	wantTexts(t, l.operate("unsent drop --study "+images[0].Study+" "+stopped), exitFailed, "nothing was changed")
	wantTexts(t, l.operate("unsent drop --withhold --study 1.2.9 "+stopped), exitFailed, "cannot be looked up")
	wantTexts(t, l.operate("unsent drop --withhold --study "+images[0].Study+" "+stopped), exitFailed, "withheld study "+study, "was not withheld")
}

func TestDrop_RecordsAWithheldStudyWhileTheSidecarIsDown(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	l.sidecar.Stop()
	l.run("unsent drop --withhold --study "+study, exitFailed, 0, "is marked in Orthanc")
	l.restart(func(page string) string { return page })
	l.must(l.orthanc.AwaitStable(t.Context(), study))
	l.expect("cloud", exitOK, "1 dropped")
}
