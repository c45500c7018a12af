package main

import (
	"encoding/csv"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// sendThrough runs send through a relay to Orthanc. The hook sees each request first, and reports whether it has responded.
func (l *sendLab) sendThrough(args string, hook func(http.ResponseWriter, *http.Request) bool) commandResult {
	l.t.Helper()
	target, err := url.Parse(l.orthanc.Base)
	l.must(err)
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: &http.Transport{DisableKeepAlives: true}}
	line := l.commandLine(args)
	line[slices.Index(line, l.orthanc.Base)] = startFakeServer(l.t, func(w http.ResponseWriter, r *http.Request) {
		if !hook(w, r) {
			forward.ServeHTTP(w, r)
		}
	})
	return runCommand(l.t, "", line...)
}

func TestSend_MigratesASpreadsheetThroughAnOutageAndVerifyProvesIt(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.storeStudies(5)
	list := l.writeList("Export", "", "Patient;Study UID", "A;1.2.3.0", "B;1.2.3.1", "C;1.2.3.2", "D;1.2.3.3") + " --column study-uid"
	var uploads, failuresLeft atomic.Int64
	l.setIntercept(func(w http.ResponseWriter, _ *http.Request, body string) bool {
		if body != "" && uploads.Add(1) == 2 {
			failuresLeft.Store(3)
		}
		isDown := failuresLeft.Add(-1) >= 0
		if isDown {
			w.WriteHeader(http.StatusBadGateway)
		}
		return isDown
	})
	l.expectSend(list+" --dry-run --details", exitFailed, 0, "PATIENT ID DESCRIPTION", "Canary3")
	if got := l.expectSend(list+" --dry-run --json", exitFailed, 0); strings.Contains(got.out, "Canary") {
		t.Errorf("without --details, the output has a patient ID: %s", got.out)
	}
	l.expectSend(list, exitOK, 12, "Waiting for the archive", "4 arrived, 0 failed, 0 left")

	path := l.passwordFile + ".csv"
	l.must(os.WriteFile(path, []byte("an earlier report"), 0o644))
	l.expect("archive "+strings.TrimPrefix(list, "--yes")+" --report "+path, exitOK, "4 studies from", "12 of 12 in the archive")
	lacking := strings.TrimPrefix(l.writeList("1.2.3.99", "1.2.3.0"), "--yes")
	l.expect("archive "+lacking, exitInconclusive, "line 1 of", "1 in the archive")
	lacking = strings.TrimPrefix(l.writeList("1.2.3.99", "1.2.3.4"), "--yes")
	l.expect("archive "+lacking, exitFailed, "line 1 of", "1 missing")
	l.must(l.orthanc.AwaitStable(t.Context(), l.anonymize(l.store(l.orthanc, proctest.SyntheticStudy(0, 3)))))
	l.must(l.orthanc.AwaitStable(t.Context(), l.store(l.orthanc, proctest.SyntheticStudy(1, 4))))
	l.expect("archive --all --report "+path, exitFailed)
	content, err := os.ReadFile(path)
	l.must(err)
	rows, err := csv.NewReader(strings.NewReader(string(content))).ReadAll()
	l.must(err)
	var got []string
	for _, row := range rows[1:] {
		got = append(got, strings.Join(row[3:6], " "))
		if row[0] == "" || !strings.HasPrefix(row[6], "archive (http") || row[7] == "" {
			t.Errorf("a row is %q", row)
		}
	}
	slices.Sort(got)
	if want := "3  skipped: anonymized|3 0 missing|3 3 complete|3 3 complete|3 3 complete|4 3 incomplete"; strings.Join(got, "|") != want {
		t.Errorf("the report has %q, want %q", got, want)
	}
	if info, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("the report is %v, and the error is %v", info, err)
	}
	l.expect("archive --from "+path+" --column StudyInstanceUID --report "+path, exitUsage, "would overwrite")
}

func TestSend_AdvisesACommandWhosePeriodDoesNotMove(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	l.storeStudies(1)
	l.setIntercept(func(w http.ResponseWriter, _ *http.Request, body string) bool {
		if body != "" {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
		return body != ""
	})
	advice := regexp.MustCompile(`(?m) (send archive --since \d{4}-\S+Z .*--match .*)$`)
	const selection = "--since 1h --match ModalitiesInStudy=OT"
	if got := l.expect("archive "+selection, exitFailed, "matching ModalitiesInStudy=OT"); !advice.MatchString(got.out) {
		t.Errorf("verify prints no fixed period:\n%s", got.out)
	}
	got := l.expectSend(selection+" --yes --wait 1m", exitFailed, 0, "--wait 1m0s")
	command := advice.FindStringSubmatch(got.out)
	if command == nil {
		t.Fatalf("send prints no fixed period:\n%s", got.out)
	}
	l.intercept.Store(nil)
	if got := runCommand(t, "", append(strings.Fields(command[1]), "--yes")...); got.code != exitOK || l.uploadedImages.Load() != 3 {
		t.Errorf("the printed command has sent %d images: %+v", l.uploadedImages.Load(), got)
	}
}

func TestSend_ReadsAStudyAgainBeforeItsJob(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	ids := l.storeStudies(4)
	var shrinking struct{ Series []string }
	l.must(l.orthanc.Get(t.Context(), "/studies/"+ids[0], &shrinking))
	var deleted struct{ Instances []string }
	l.must(l.orthanc.Get(t.Context(), "/series/"+shrinking.Series[0], &deleted))
	report := proctest.SyntheticStudy(1, 4)[3:]
	report[0].Series += ".9"
	report[0].Modality = "SR"
	report[0].Raw = report[0].Encode(16)
	var serverChecks atomic.Int64
	got := l.sendThrough("--all --yes --exclude ModalitiesInStudy=SR", func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/dicom-web/servers" && serverChecks.Add(1) == 2 { // The plan has been made.
			l.orthanc.Do(r.Context(), http.MethodDelete, "/series/"+shrinking.Series[0], "", nil)
			l.orthanc.ImportInstances(r.Context(), slices.Concat(report, proctest.SyntheticStudy(2, 4)[3:]))
		}
		return false
	})
	wantTexts(t, got, exitOK, "1 study, no longer selected", "1 study, still arriving", "2 arrived, 0 failed, 0 left, 2 left out")
	if want := 6 - len(deleted.Instances); l.uploadedImages.Load() != int64(want) {
		t.Errorf("%d images were sent, want %d", l.uploadedImages.Load(), want)
	}
}

func TestSend_StopsIfItCannotLearnWhatThePluginIsAboutToSend(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.storeStudies(1)
	for _, route := range []string{"state=waiting", "/dicomweb-oauth/servers"} {
		got := l.sendThrough("--all --yes", func(w http.ResponseWriter, r *http.Request) bool {
			isBroken := strings.Contains(r.URL.RequestURI(), route)
			if isBroken {
				w.WriteHeader(http.StatusInternalServerError)
			}
			return isBroken
		})
		if got.code != exitInconclusive || l.uploadedImages.Load() > 0 {
			t.Errorf("without %s, %d images were sent: %+v", route, l.uploadedImages.Load(), got)
		}
	}
}

func TestSend_SendsOnlyTheSeriesThatHasNoOtherUIDs(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	l.storeStudies(1)
	renamed := proctest.SyntheticStudy(0, 1)
	renamed[0].SOP += ".9"
	renamed[0].Raw = renamed[0].Encode(16)
	l.store(l.archive, renamed)
	l.expectSend("--all --yes", exitInconclusive, 1, "other UIDs")
	l.expectSend("--all --yes", exitInconclusive, 0, "other UIDs")
}
