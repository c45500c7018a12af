package main

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

func TestDrop_AtASidecarNeedsARecordOrForce(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	withheld := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	absent := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.failJob(resources(withheld, absent))
	l.deleteStudy(absent)
	l.wantList(withheld+" 2", absent+" 1")

	if err := l.sidecar.Post(t.Context(), "/dicomweb-oauth/unsent/drop", admin.UnsentSelection{All: true}, nil); err == nil || !strings.Contains(err.Error(), "409") {
		t.Errorf("a drop without the command: %v", err)
	}
	sidecar, _ := url.Parse(l.sidecar.Base)
	withoutEntries := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/entry") {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		httputil.NewSingleHostReverseProxy(sidecar).ServeHTTP(w, r)
	})
	wantTexts(t, runCommand(t, "", "unsent", "drop", "--all", withoutEntries, "--token-file", l.fleet.Dir()+"/sidecar.token"), exitFailed, "nothing was dropped", "cannot be read")
	l.wantList(withheld+" 2", absent+" 1")

	l.run("unsent drop --all", exitFailed, 0, "dropped 1 study", "1 study was not dropped", "unsent drop --force --all --orthanc "+l.orthanc.Base, "--sidecar=")
	l.wantList(absent + " 1")
	l.must(l.orthanc.AwaitStable(t.Context(), withheld))
	l.expect("cloud", exitOK, "1 dropped")
	l.run("unsent drop --study "+absent, exitFailed, 0, "1 study was not dropped")
	l.run("unsent drop --study "+withheld, exitFailed, 0, "no unsent study matches")
	l.run("unsent drop --all --force", exitOK, 0, "dropped 1 study", "not recorded in Orthanc")
	l.run("unsent drop --all", exitOK, 0, "nothing to do")
}

func TestDrop_AtASidecarAdvisesOnOrthancsAddressInsteadOfForce(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.failJob(resources(study))
	l.wantList(study + " 1")
	notOrthanc := startFakeServer(t, http.NotFound)
	got := runCommand(t, "", "unsent", "drop", "--all", "--sidecar="+l.fleet.Dir()+"/sidecar.json", "--orthanc", notOrthanc)
	wantTexts(t, got, exitFailed, "nothing was dropped", "unsent drop --orthanc URL --all --sidecar=")
	if strings.Contains(got.out, "--force") {
		t.Errorf("the output is:\n%s", got.out)
	}
	l.wantList(study + " 1")
}

func TestDrop_AtASidecarKeepsTheScriptFromSendingDroppedImages(t *testing.T) {
	t.Parallel()
	l := startSidecarLabWith(t, map[string]any{"LuaScripts": []string{writeScriptFor(t, "cloud")}, "LimitFindResults": 1, "LimitFindInstances": 1})
	l.sidecar.Stop() // The list misses the script's jobs, and then gets one image of each study.
	var failed []proctest.StoredInstance
	for number := 1; number <= 3; number++ {
		images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(number, 4))
		l.must(err)
		failed = append(failed, images[0])
	}
	l.awaitJobs("Failure", 3)
	l.restart(func(page string) string { return page })
	dropped, givenUp, withheld := failed[0].ParentStudy, failed[1].ParentStudy, failed[2].ParentStudy
	l.failJob(resources(failed[0].ID))
	l.failWith(rejectImages)
	if l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", resources(failed[1].ID, failed[2].ID), nil) == nil {
		t.Fatal("the job has succeeded")
	}
	l.failWith(nil)
	l.wantList(dropped+" 1", givenUp+" 1 refused", withheld+" 1 refused")
	l.run("unsent drop --all", exitOK, 0, "dropped 3 studies: ", "later images are sent unless", "unsent drop --study STUDY --withhold")
	l.run("unsent drop --server pacs --study "+givenUp, exitFailed, 0, "no unsent study matches")
	l.run("unsent drop --server pacs --withhold --study "+withheld, exitOK, 0, "withheld study "+withheld+" from pacs")

	l.expectImages("the script", 1+4, func() {
		for number := 1; number <= 3; number++ {
			l.store(l.orthanc, proctest.SyntheticStudy(number, 5)[4:])
		}
		l.awaitJobs("Success", 2)
		l.awaitSkip(withheld, "it is withheld")
	})
	l.expect("cloud --dropped", exitOK, givenUp+" dropped 0 of 5, and 1 dropped", dropped+" dropped 0 of 5, and 4 dropped", withheld+" dropped 0 of 5, and 5 dropped")
}

func TestDrop_AtASidecarLetsTheScriptSendACorrectedImage(t *testing.T) {
	t.Parallel()
	l := startSidecarLabWith(t, map[string]any{"LuaScripts": []string{writeScriptFor(t, "cloud")}})
	l.failWith(rejectImages)
	images := proctest.SyntheticStudy(1, 3)
	rejected, err := l.orthanc.ImportInstances(t.Context(), images[:2])
	l.must(err)
	study := rejected[0].ParentStudy
	l.awaitJobs("Failure", 1)
	l.wantList(study + " 2 refused")
	l.run("unsent drop --study "+study, exitOK, 0, "dropped 1 study")
	correct := func() {
		_, err := l.orthanc.Do(t.Context(), http.MethodDelete, "/instances/"+rejected[0].ID, "", nil)
		l.must(err)
		l.store(l.orthanc, images[:1])
	}

	l.failWith(nil)
	l.expectImages("the script after a correction", 1, func() {
		correct()
		l.awaitJobs("Success", 1)
	})

	l.failWith(isFull)
	correct()
	l.awaitJobs("Failure", 2)
	l.wantList(study + " 1")
	l.failWith(nil)
	l.run("resend --yes", exitOK, 1, "1 study has arrived")

	l.run("unsent drop --study "+study, exitFailed, 0, "no unsent study matches")
	l.expectImages("the script after a repeated drop", 2, func() {
		l.store(l.orthanc, images[2:])
		l.awaitJobs("Success", 3)
	})
}

func TestDrop_OfAPartlyReadRejectionLeavesTheRestToBeSentOrWithheld(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	sent, withheld := l.store(l.orthanc, studyOfSize(1, 20)), l.store(l.orthanc, studyOfSize(2, 20))
	cleared := l.store(l.orthanc, studyOfSize(3, 20))
	for _, study := range []string{sent, withheld, cleared} {
		l.failPartlyWith(http.StatusBadRequest, resources(study))
	}
	var list struct{ Data admin.UnsentList }
	l.must(l.sidecar.Get(t.Context(), "/dicomweb-oauth/unsent?study="+sent, &list))
	l.run("unsent drop --all", exitOK, 0, "only the rejected images were given up")
	l.run("unsent drop --all", exitOK, 0, "nothing to do", "add --state waiting")
	l.run("unsent drop --study "+sent, exitFailed, 0, "add --state waiting")
	l.wantList("0", sent+" 0", withheld+" 0", cleared+" 0")
	l.run("unsent drop --withhold --study "+withheld, exitOK, 0, "withheld study")
	l.run("unsent drop --state waiting --study "+cleared, exitOK, 0, "dropped 1 study")
	l.run("resend --yes", exitOK, 20-list.Data.Studies[0].Instances, "1 study has arrived")
	l.wantList()
}

func TestDrop_AtASidecarLetsResendSendOnlyTheLaterImages(t *testing.T) {
	t.Parallel()
	for _, resend := range []string{"resend --yes", "unsent resend --yes --study STUDY"} {
		l := startUncheckedLab(t)
		images := studyOfSize(1, 24)
		study := l.store(l.orthanc, images[:12])
		l.failPartly(resources(study))
		l.run("unsent drop --all", exitOK, 0, "dropped 1 study")
		later, err := l.orthanc.ImportInstances(t.Context(), images[12:])
		l.must(err)
		var ids []string
		for _, image := range later {
			ids = append(ids, image.ID)
		}
		l.failPartly(resources(ids...))
		l.run(strings.Replace(resend, "STUDY", study, 1), exitOK, 12, "1 study has arrived")
	}
}

// awaitJobs waits until Orthanc has a number of jobs in a state.
func (l *sidecarLab) awaitJobs(state string, count int) {
	l.t.Helper()
	waitfor.Success(l.t, waitfor.HangTimeout, func() error {
		var jobs []struct{ State string }
		l.must(l.orthanc.Get(l.t.Context(), "/jobs?expand", &jobs))
		if jobs = slices.DeleteFunc(jobs, func(job struct{ State string }) bool { return job.State != state }); len(jobs) != count {
			return fmt.Errorf("%d jobs have the state %s, want %d", len(jobs), state, count)
		}
		return nil
	})
}

// writeScriptFor returns the path of a copy of forward.lua that sends to a server.
func writeScriptFor(t *testing.T, server string) string {
	t.Helper()
	source, err := os.ReadFile("../../deploy/lua/forward.lua")
	must(t, err)
	script := filepath.Join(t.TempDir(), "forward.lua")
	writePrivateFile(t, script, strings.Replace(string(source), "SERVER = 'archive'", "SERVER = '"+server+"'", 1))
	return script
}

func TestDrop_AtASidecarDividesALongList(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	const count = 260 // One request names at most 250 entries.
	var studies, entries []string
	for i := range count {
		stored, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(i+1, 1))
		l.must(err)
		studies = append(studies, stored[0].ParentStudy)
		entries = append(entries, stored[0].ParentStudy+" 1")
	}
	l.failJob(resources(studies...))
	l.wantList(entries...)
	l.run("unsent drop --all", exitOK, 0, "dropped 250 studies", "dropped 10 studies")
	l.wantList()
}

func TestFailures_AtASidecarSayWhatBecameOfTheirOwnStudies(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	var studies []string
	fail := func() {
		studies = append(studies, l.store(l.orthanc, proctest.SyntheticStudy(len(studies)+1, 1)))
		l.failJob(resources(studies[len(studies)-1]))
	}
	fail()
	fail()
	l.wantList(studies[0]+" 1", studies[1]+" 1")
	l.run("unsent drop --study "+studies[0], exitOK, 0, "dropped 1 study")
	l.run("resend", exitOK, 1, "1 study has arrived")
	fail()
	l.wantList(studies[2] + " 1")

	var response struct{ Data admin.Failures }
	l.must(l.sidecar.Get(t.Context(), "/dicomweb-oauth/failures", &response))
	got := map[string]string{}
	for _, f := range response.Data.Failures {
		got[f.Study] = fmt.Sprintf("%s unsent=%v resolved=%v", f.Discarded, f.Unsent, f.Resolved)
	}
	for i, want := range []string{"dropped unsent=false resolved=false", " unsent=false resolved=true", " unsent=true resolved=false"} {
		if got[studies[i]] != want {
			t.Errorf("the failure of study %d is %q, want %q", i+1, got[studies[i]], want)
		}
	}
}
