package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/send"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestSend_RejectsAWrongCommandLine(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"archive --yes":                                   "--since PERIOD, --all, --from FILE or --study STUDY",
		"archive --yes --all=false":                       "--since PERIOD, --all, --from FILE or --study STUDY",
		"archive --yes --study=":                          "exactly one study",
		"archive --yes --study a --study b":               "exactly one study",
		"archive --yes --study a --all":                   "cannot be used together",
		"archive --yes --study a --from b":                "cannot be used together",
		"archive --yes --study a --since 1h":              "cannot be used together",
		"archive --yes --since=":                          "--since needs",
		"archive --yes --from=":                           "--from",
		"archive --yes --from a --from b":                 "takes one file",
		"archive --yes --all --since 1h":                  "cannot be used together",
		"archive --yes --all --wait 0s":                   "--wait",
		"archive --yes --all --exclude Patient=1":         "where TAG is",
		"archive --yes --all --exclude PatientID=1 A=2":   "--match or --exclude before each",
		"archive --yes --all --match StudyDate=31.1.2025": "expected a date",
		"archive --yes --all --details":                   "requires --dry-run",
		"archive --yes --all --column UID":                "requires --from",
		"archive --all":                                   "run it at a terminal",
	} {
		got := runCommand(t, "y\n", append([]string{"send"}, strings.Fields(args)...)...)
		if got.code != exitUsage || !strings.Contains(got.errOut, want) || strings.Contains(got.errOut, "--yes") {
			t.Errorf("send %s: %+v, want a usage error with %q", args, got, want)
		}
	}
}

// sendLab is a real Orthanc whose archive is another real Orthanc, behind a gateway that counts the
// uploaded images and misbehaves on command.
type sendLab struct {
	*verifyLab
	configFile     string
	uploadedImages atomic.Int64
	// intercept reports whether it has responded itself. Its argument body is that of an upload.
	intercept atomic.Pointer[func(w http.ResponseWriter, r *http.Request, body string) bool]
}

func startSendLab(t *testing.T, hasPlugin bool) *sendLab {
	t.Helper()
	return startSendLabWith(t, hasPlugin, nil)
}

// startSendLabWith gives the sending Orthanc further settings.
func startSendLabWith(t *testing.T, hasPlugin bool, settings map[string]any) *sendLab {
	t.Helper()
	tools := fleettest.RequireOrthanc(t)
	fleet := fleettest.New(t)
	l := &sendLab{verifyLab: &verifyLab{t: t}}
	config := proctest.OrthancConfig{Tools: tools, Name: "archive", Plugins: []string{tools.DicomWeb}}
	var err error
	l.archive, err = fleet.StartOrthanc(t.Context(), config)
	l.must(err)
	t.Cleanup(l.archive.Kill)
	archiveURL := l.startGateway() + "/dicom-web/"
	config.Name = "orthanc"
	config.User = "alice"
	config.Password = "password"
	config.Settings = map[string]any{"StableAge": 1, "DicomWeb": map[string]any{"Servers": map[string]any{"archive": []string{archiveURL}}}}
	if hasPlugin {
		plugin := os.Getenv("ORTHANC_OAUTH_PLUGIN")
		if plugin == "" {
			testenv.SkipOrFail(t, "ORTHANC_OAUTH_PLUGIN names no plugin")
		}
		provider := httptest.NewServer(idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{"secret-of-some-length"}}}, Lifetime: time.Hour}))
		t.Cleanup(provider.Close)
		config.Plugins = append(config.Plugins, plugin)
		config.Settings = map[string]any{"StableAge": 1, "DicomWebOAuth": map[string]any{"Servers": map[string]any{"archive": map[string]any{
			"Url": archiveURL, "TokenEndpoint": provider.URL + "/token", "ClientId": "orthanc", "ClientSecret": "secret-of-some-length",
		}}}}
	}
	maps.Copy(config.Settings, settings)
	l.configFile = filepath.Join(fleet.Dir(), config.Name+".json")
	l.orthanc, err = fleet.StartOrthanc(t.Context(), config)
	l.must(err)
	t.Cleanup(l.orthanc.Kill)
	l.eventually(func(ctx context.Context) error { return l.orthanc.CheckServerRegistered(ctx, "archive") })
	l.passwordFile, err = fleet.WriteFile("password", []byte(config.Password))
	l.must(err)
	return l
}

func (l *sendLab) startGateway() string {
	target, err := url.Parse(l.archive.Base)
	l.must(err)
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Header.Del("Authorization")
	}, Transport: &http.Transport{DisableKeepAlives: true}}
	return startFakeServer(l.t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if intercept := l.intercept.Load(); intercept != nil && (*intercept)(w, r, string(body)) {
			return
		}
		l.uploadedImages.Add(int64(strings.Count(string(body), "DICM")))
		r.Body = io.NopCloser(strings.NewReader(string(body)))
		r.ContentLength = int64(len(body))
		r.TransferEncoding = nil
		forward.ServeHTTP(w, r)
	})
}

func (l *sendLab) setIntercept(intercept func(w http.ResponseWriter, r *http.Request, body string) bool) {
	l.intercept.Store(&intercept)
}

func (l *sendLab) eventually(check func(context.Context) error) {
	l.t.Helper()
	l.must(proctest.Eventually(l.t.Context(), time.Minute, check))
}

// storeStudies stores studies of three images with the numbers from 0, and waits until they are stable.
func (l *sendLab) storeStudies(count int) (ids []string) {
	l.t.Helper()
	for number := range count {
		ids = append(ids, l.store(l.orthanc, proctest.SyntheticStudy(number, 3)))
	}
	l.must(l.orthanc.AwaitStable(l.t.Context(), ids[count-1]))
	return ids
}

func (l *sendLab) commandLine(args string) []string {
	return slices.Concat([]string{"send", "archive"}, strings.Fields(args), []string{l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile})
}

// expectSend runs send, and checks its exit code, how many images it has uploaded, and its output.
func (l *sendLab) expectSend(args string, code int, images int64, texts ...string) commandResult {
	l.t.Helper()
	l.uploadedImages.Store(0)
	got := runCommand(l.t, "", l.commandLine(args)...)
	output := strings.Join(strings.Fields(got.out+got.errOut), " ")
	lacksText := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) })
	if got.code != code || l.uploadedImages.Load() != images || lacksText || strings.Contains(output, "--yes") {
		l.t.Errorf("send %s exits with %d after %d images, want %d, %d and %q:\n%s%s", args, got.code, l.uploadedImages.Load(), code, images, texts, got.out, got.errOut)
	}
	return got
}

func (l *sendLab) writeList(lines ...string) string {
	l.t.Helper()
	path := l.passwordFile + ".list"
	l.must(os.WriteFile(path, []byte(strings.Join(lines, "\r\n")), 0o600))
	return "--yes --from " + path
}

func TestSend_SendsExactlyWhatIsSelectedAndMissing(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	mr := proctest.SyntheticStudy(9, 1)
	mr[0].Modality = "MR"
	mr[0].StudyDate = "20240229"
	mr[0].Raw = mr[0].Encode(16)
	mrID := l.store(l.orthanc, mr)
	ids := l.storeStudies(5)
	l.store(l.archive, proctest.SyntheticStudy(0, 3))
	l.store(l.archive, proctest.SyntheticStudy(1, 2))

	l.expectSend("--all --dry-run --yes", exitFailed, 0, mrID+" 2024-02-29 MR 1 image", "Selected: 6 of 6 studies, identified, dated 2024-02-29 to 2026-01-01",
		"Present: 1", "To send: 5 studies, 11 images")
	l.expectSend("--all --yes --match PatientID=Nobody*", exitInconclusive, 0, "no study meets")
	l.expectSend("--since 1ms --yes", exitInconclusive, 0, "no study is selected")
	l.expectSend("--all --yes --exclude PatientID=canary", exitInconclusive, 0, "almost matches 6 studies")
	l.expectSend("--all --yes --exclude PatientID=Canary‑2*", exitInconclusive, 0, "almost matches 1 study")
	const selection = "--all --match StudyDate=2026* --exclude patientid=canary2 --exclude ModalitiesInStudy=us"
	l.expect("archive "+selection, exitFailed, "2 missing, 1 incomplete", "send archive --all --exclude patientid=canary2 --exclude ModalitiesInStudy=us --match 'StudyDate=2026*' --user")
	l.expectSend(selection+" --yes", exitOK, 7, "1 study with PatientID=canary2", "none of the selection has ModalitiesInStudy=us", "3 arrived, 0 failed, 0 left")
	l.expectSend(selection+" --yes --exclude PatientID=TEST*", exitOK, 0, "To send: nothing")
	l.expectSend("--all --yes --exclude ModalitiesInStudy=ot", exitOK, 1)

	l.expectSend(l.writeList(ids[2], "1.2.3.99"), exitInconclusive, 0, "line 2", "no study of this Orthanc")
	twin := l.store(l.orthanc, withPatient(proctest.SyntheticStudy(2, 1), "another patient"))
	l.expectSend(l.writeList("1.2.3.2"), exitInconclusive, 0, "under several patients")
	l.must(l.orthanc.AwaitStable(t.Context(), twin))
	l.expectSend("--all --yes", exitInconclusive, 0, "2 studies, not checked", "under several patients")
	l.deleteStudy(twin)
	var report send.Report
	l.must(json.Unmarshal([]byte(l.expectSend(l.writeList(ids[0], "1.2.3.2")+" --json", exitOK, 3).out), &report))
	if report.Selected != 2 || report.Counts[send.Present] != 1 || report.Counts[send.Arrived] != 1 || report.ToSend.Images != 3 {
		t.Errorf("the report is %+v", report)
	}
}

func TestSend_NeverMixesOriginalsAndCopies(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	ids := l.storeStudies(2)
	anonymized := l.anonymize(ids[0])
	l.must(l.orthanc.AwaitStable(t.Context(), anonymized))
	l.expectSend("--all --yes", exitInconclusive, 0, "add --anonymized=false")
	l.expectSend(l.writeList(ids[1]), exitInconclusive, 0, "add --anonymized=false")
	l.expectSend("--all --dry-run --anonymized --exclude PatientID=Canary0", exitFailed, 0, "Excluded: no study", "To send: 1 study")
	l.expectSend(l.writeList(ids[1], anonymized)+" --anonymized", exitFailed, 3, "Left out: 1 study, not anonymized")
	l.expectSend("--all --yes", exitInconclusive, 0, "add --anonymized=false")
	l.expectSend("--all --yes --anonymized=false", exitOK, 6, "Skipped: 1 study, anonymized")
}

func TestSend_LeavesOutStudiesThatMustNotBeSent(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	dropped, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(9, 2))
	l.must(err)
	l.recordDrop("archive", dropped[0])
	ids := l.storeStudies(2)
	renamed := proctest.SyntheticStudy(1, 3)
	for i := range renamed {
		renamed[i].SOP += ".9"
		renamed[i].Raw = renamed[i].Encode(16)
	}
	l.store(l.archive, renamed)
	l.expectSend("--all --yes", exitInconclusive, 3, "1 study, withheld, or with images that were dropped", dropped[0].ParentStudy, "other UIDs", ids[1], "1 arrived", "2 left out")
	l.expectSend(l.writeList(ids[1]), exitInconclusive, 0)
	l.expectSend(l.writeList(dropped[0].ParentStudy), exitOK, 0, "were dropped")

	// The study gets another image while the archive is asked for it.
	var images atomic.Int64
	growing := proctest.SyntheticStudy(8, 10)
	arriving := l.store(l.orthanc, growing[:1])
	l.setIntercept(func(_ http.ResponseWriter, r *http.Request, _ string) bool {
		if r.FormValue("StudyInstanceUID") == growing[0].Study {
			l.orthanc.ImportInstances(r.Context(), growing[images.Add(1):][:1])
		}
		return false
	})
	l.expectSend("--all --yes --match PatientID=Canary8", exitOK, 0, "1 study, still arriving")
	l.expectSend(l.writeList(arriving), exitFailed, 0, "1 study, still arriving")
}

func TestSend_GetsPastAnInvalidImageAndARateLimit(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	ids := l.storeStudies(6)
	invalid := proctest.SyntheticStudy(4, 3)[1].SOP
	var queries atomic.Int64
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, body string) bool {
		isLimited := r.Method == http.MethodGet && queries.Add(1) == 3
		if isLimited || strings.Contains(body, invalid) {
			w.WriteHeader(http.StatusBadRequest) // Orthanc reports a 429 like this.
			return true
		}
		return false
	})
	l.expectSend("--all --yes", exitFailed, 17, "Failed: "+ids[4], "HTTP 400", "5 arrived, 1 failed, 0 left", "a resend does not replace")

	// A hold that the command's own failure has caused must not keep it from continuing.
	l.intercept.Store(nil)
	l.expectSend("--all --yes", exitOK, 1)
}

func TestSend_AsksAtATerminal(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	l.storeStudies(1)
	for _, c := range []struct {
		typed  string
		code   int
		images int64
	}{{"n\n", exitUsage, 0}, {"\n", exitUsage, 0}, {"y\x04\x04", exitUsage, 0}, {"Y\n", exitOK, 3}} {
		keyboard, terminal := openPTY(t)
		fmt.Fprint(keyboard, c.typed)
		var out strings.Builder
		code := run(l.commandLine("--all"), terminal, io.Discard, &out) // The plan must be shown despite a redirection.
		isAsked := strings.Contains(out.String(), "To send:  1 study, 3 images") && strings.Contains(out.String(), "Send 1 study to archive? [y/N]")
		if code != c.code || l.uploadedImages.Load() != c.images || !isAsked {
			t.Errorf("after %q, send exits with %d and has sent %d images:\n%s", c.typed, code, l.uploadedImages.Load(), &out)
		}
	}
}

func TestSend_StopsIfItsJobIsCancelled(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, false)
	l.storeStudies(4)
	var uploads atomic.Int64
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, body string) bool {
		if body == "" {
			return false
		}
		uploads.Add(1)
		var jobs []struct {
			ID       string
			Priority int
		}
		err := l.orthanc.Get(r.Context(), "/jobs?expand", &jobs)
		for _, job := range jobs {
			err = errors.Join(err, l.orthanc.Post(r.Context(), "/jobs/"+job.ID+"/cancel", struct{}{}, nil))
		}
		if err != nil || len(jobs) != 1 || jobs[0].Priority >= -2 {
			t.Errorf("the jobs are %+v, and the error is %v", jobs, err)
		}
		// Orthanc notices a cancel only between two steps of a job, which take half a second.
		select {
		case <-time.After(2 * time.Second):
		case <-r.Context().Done():
		}
		w.WriteHeader(http.StatusBadGateway)
		return true
	})
	if l.expectSend("--all --yes", exitFailed, 0, "somebody has cancelled", "4 left"); uploads.Load() != 1 {
		t.Errorf("the archive got %d uploads", uploads.Load())
	}
}
