package main

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/testkit/proctest"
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
