package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// findCommand returns the one command of an output that has all of the words, up to the end of its line.
func findCommand(t *testing.T, got commandResult, words ...string) string {
	t.Helper()
	var found []string
	for _, line := range regexp.MustCompile(`orthanc-oauth [a-z]+ .*`).FindAllString(got.out, -1) {
		hasAll := true
		for _, word := range words {
			hasAll = hasAll && strings.Contains(line, word)
		}
		if hasAll {
			found = append(found, line)
		}
	}
	if len(found) != 1 {
		t.Fatalf("want one command with %q, got %q in:\n%s", words, found, got.out)
	}
	return found[0]
}

func (l *verifyLab) storeAndSettle(number, from, to int) string {
	l.t.Helper()
	study := l.store(l.orthanc, proctest.SyntheticStudy(number, to)[from:])
	l.must(l.orthanc.AwaitStable(l.t.Context(), study))
	return study
}

func TestDrop_UndoRejectsAWrongCommandLine(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--undo --all":                                "--undo needs --study",
		"--undo --server archive":                     "--undo needs --study",
		"--undo --state held --study " + exampleStudy: "takes no --state",
		"--undo --withhold --study " + exampleStudy:   "cannot be used together",
	} {
		wantTexts(t, runCommand(t, "", strings.Fields("unsent drop http://127.0.0.1:1 "+args)...), exitUsage, want)
	}
}

func TestDrop_ByMistakeIsReportedAndUndoneWithForward(t *testing.T) {
	t.Parallel()
	l := startSendLabWith(t, true, map[string]any{"CheckRevisions": true})
	unmeant := l.storeAndSettle(9, 0, 1)
	l.setRules(map[string]any{"Forward": true})
	l.fillArchive()
	mistaken := l.storeAndSettle(1, 0, 2)
	intended := l.storeAndSettle(2, 0, 2)
	l.awaitUnsent(map[string]string{mistaken: "waiting", intended: "waiting"})
	for _, study := range []string{mistaken, intended} {
		wantTexts(t, l.operate("unsent drop --study "+study), exitOK)
	}
	l.intercept.Store(nil)
	l.expect("archive --study "+mistaken, exitOK, "1 dropped", "--study STUDY --undo --server archive")
	wantTexts(t, l.operate("resend"), exitOK)

	l.storeAndSettle(1, 2, 3)
	l.storeAndSettle(2, 2, 3)
	l.awaitUnsent(map[string]string{mistaken: "held cancelled", intended: "held cancelled"})
	advice := l.expect("archive --all", exitFailed, unmeant+" missing", "2 unchecked", "a drop has withheld the study")
	l.expectSend("--yes --study "+mistaken, exitOK, 0, "--study "+mistaken+" --undo --server archive")

	wantTexts(t, runInShell(t, findCommand(t, advice, intended, "--withhold --server archive")), exitOK)
	l.expect("archive --study "+intended, exitOK, "1 dropped")
	l.expect("archive --study "+mistaken, exitInconclusive, "1 unchecked")

	steps := runInShell(t, findCommand(t, advice, mistaken, "--undo --server archive"))
	wantTexts(t, steps, exitOK, "is no longer dropped", "nothing was sent", "first correct or delete")
	l.awaitArchive(map[string]int{})
	wantTexts(t, runInShell(t, findCommand(t, steps, "unsent resend --server archive --study "+mistaken+" --wait")), exitOK)
	wantTexts(t, runInShell(t, findCommand(t, steps, "send archive --study "+mistaken)+" --yes"), exitOK, "1 arrived")
	l.storeAndSettle(2, 3, 4)
	l.storeAndSettle(1, 3, 4)
	l.awaitArchive(map[string]int{mistaken: 4})
	l.awaitUnsent(map[string]string{})
}

// Orthanc's name for the archive is "cloud", and the sidecar's is "pacs".
func TestDrop_ByMistakeIsReportedAndUndoneWithTheScript(t *testing.T) {
	t.Parallel()
	l := startSidecarLabWith(t, map[string]any{"LuaScripts": []string{writeScriptFor(t, "cloud")}})
	l.failWith(isFull)
	study := l.storeAndSettle(1, 0, 2)
	l.wantList(study + " 2")
	l.failWith(nil)
	l.run("unsent drop --study "+study, exitOK, 0)
	l.expect("cloud", exitOK, "1 dropped")

	l.storeAndSettle(1, 2, 3)
	l.awaitSkip(study, "it is withheld")
	advice := l.expect("cloud", exitInconclusive, "1 unchecked", "--withhold --server pacs --sidecar --orthanc "+l.orthanc.Base)
	undo := strings.Replace(findCommand(t, advice, study, "--undo --server pacs"), "--sidecar", "--sidecar="+l.fleet.Dir()+"/sidecar.json", 1)
	steps := runInShell(t, undo)
	wantTexts(t, runInShell(t, findCommand(t, steps, "send cloud --study "+study)+" --yes"), exitOK, "1 arrived")
	l.awaitArchive(map[string]int{study: 3})
	l.storeAndSettle(1, 3, 4)
	l.awaitArchive(map[string]int{study: 4})
}

// The Urls of Orthanc's servers "cloud" and "pacs" have the same path, but different hosts.
func TestDrop_UndoReleasesNoStudyToAnotherSidecarsServerOfTheSameName(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.storeAndSettle(1, 0, 2)
	l.run("unsent drop --withhold --server pacs --study "+study, exitOK, 0)
	refusal := runCommand(t, "", l.commandLine("unsent drop --undo --server pacs --study "+study)...)
	wantTexts(t, refusal, exitFailed, "nothing was undone", "at several addresses", "only if every archive may have the study")
	l.expect("cloud", exitOK, "1 dropped")
	wantTexts(t, runInShell(t, findCommand(t, refusal, "--undo")), exitOK)
	l.expect("cloud", exitFailed, "1 missing")
}

// addPlainServer gives Orthanc a DICOMweb server without OAuth.
func (l *sendLab) addPlainServer(name string) {
	l.t.Helper()
	entry := `{"Url": "` + l.archive.Base + `/dicom-web/"}`
	_, err := l.orthanc.Do(l.t.Context(), http.MethodPut, "/dicom-web/servers/"+name, "application/json", strings.NewReader(entry))
	l.must(err)
}

func TestDrop_UndoReleasesAStudyOnlyToTheServersThatItNames(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.addServer("research")
	ids := l.storeStudies(3)
	for _, server := range []string{"archive", "research"} {
		wantTexts(t, l.operate("unsent drop --withhold --server "+server+" --study "+ids[0]), exitOK)
	}
	got := l.operate("unsent drop --undo --server archive --study " + ids[0])
	if wantTexts(t, got, exitOK, "send archive --study"); strings.Contains(got.out, "research") || strings.Contains(got.out, "unsent resend") {
		t.Errorf("the advice names another server, or held images:\n%s", got.out)
	}
	wantTexts(t, l.operate("unsent drop --undo --server archive --study "+ids[0]), exitOK, "had no drop to undo for archive", "send archive --study")
	l.expect("archive --study "+ids[0], exitFailed, "1 missing")
	l.expect("research --study "+ids[0], exitOK, "1 dropped")

	wantTexts(t, l.operate("unsent drop --withhold --study "+ids[1]), exitOK)
	l.writeDropRecord(ids[2], "{")
	for study, reason := range map[string]string{ids[1]: "withheld from every server", ids[2]: "damaged"} {
		refusal := l.operate("unsent drop --undo --server archive --study " + study)
		wantTexts(t, refusal, exitFailed, "nothing was undone", reason)
		l.expectSend("--yes --study "+study, map[string]int{ids[1]: exitOK, ids[2]: exitInconclusive}[study], 0)
		wantTexts(t, runInShell(t, findCommand(t, refusal, "--undo")), exitOK)
		l.expect("research --study "+study, exitFailed, "1 missing")
	}
	l.addPlainServer("plain")
	wantTexts(t, l.operate("unsent drop --withhold --study "+ids[1]), exitOK)
	advice := strings.Replace(findCommand(t, l.expect("plain --study "+ids[1], exitOK, "1 dropped"), "--undo --server plain"), "STUDY", ids[1], 1)
	wantTexts(t, runInShell(t, advice), exitFailed, "withheld from every server")

	for _, args := range []string{"--study " + exampleStudy, "--server typo --study " + ids[0]} {
		wantTexts(t, l.operate("unsent drop --undo "+args), exitFailed, "nothing was undone")
	}
	l.awaitArchive(map[string]int{})
}

// A damaged record keeps a drop pending.
func TestDrop_UndoAndSendFailWhileADropIsUnrecorded(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.setRules(map[string]any{"Forward": true})
	l.fillArchive()
	study := l.storeAndSettle(1, 0, 2)
	l.awaitUnsent(map[string]string{study: "waiting"})
	l.writeDropRecord(study, "{")
	wantTexts(t, l.operate("unsent drop --study "+study), exitOK, "not recorded in Orthanc yet")
	l.intercept.Store(nil)
	l.expectSend("--all --yes", exitFailed, 0, "error: stopped")
	wantTexts(t, l.operate("unsent drop --undo --study "+study), exitFailed, "repeat this command")
}

func TestDrop_ChangesARecordThroughAReverseProxy(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	study := l.storeStudies(1)[0]
	orthanc, err := url.Parse(l.orthanc.Base)
	l.must(err)
	compressing := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		mayCompress := r.Header.Get("Accept-Encoding") != "identity"
		r.Header.Set("Accept-Encoding", "identity")
		response := httptest.NewRecorder()
		newOrthancGateway(orthanc).ServeHTTP(response, r)
		if etag := response.Header().Get("ETag"); etag != "" && mayCompress { // Apache marks the ETag of what it compresses.
			w.Header().Set("ETag", strings.TrimSuffix(etag, `"`)+`-gzip"`)
		} else {
			w.Header().Set("ETag", etag)
		}
		w.WriteHeader(response.Code)
		io.Copy(w, response.Body)
	})
	readOnly := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		newOrthancGateway(orthanc).ServeHTTP(w, r)
	})
	drop := func(address, flags string) commandResult {
		return runCommand(t, "", strings.Fields("unsent drop --user alice --password-file "+l.passwordFile+" --study "+study+" "+flags+" "+address)...)
	}
	for _, flags := range []string{"--withhold --server archive", "--withhold", "--undo"} {
		wantTexts(t, drop(compressing, flags), exitOK)
	}
	got := drop(readOnly, "--withhold")
	if wantTexts(t, got, exitFailed, "denies PUT /studies/"+study+"/metadata/7950", "ExtraPermissions"); strings.Contains(got.out, "verify") {
		t.Errorf("the advice is about another command:\n%s", got.out)
	}
}

func TestSend_SelectsOneStudyLikeAFileWithOneLine(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	ids := l.storeStudies(3)
	l.expectSend("--yes --study "+strings.ToUpper(ids[0]), exitOK, 3, "Selected: 1 of 3")
	l.expectSend("--yes --study "+proctest.SyntheticStudy(1, 1)[0].Study, exitOK, 3)
	l.expect("archive --study "+ids[1], exitOK, "1 in the archive")
	l.expect("archive --study "+ids[2], exitFailed, "send archive --study "+ids[2])
	for _, unknown := range []string{exampleStudy, ids[2][:17], "Müller"} {
		l.expectSend("--yes --study "+unknown, exitInconclusive, 0, "error: --study: no study of this Orthanc")
		l.expect("archive --study "+unknown, exitInconclusive, "error: --study: no study of this Orthanc")
	}
	l.awaitArchive(map[string]int{ids[0]: 3, ids[1]: 3})
}
