package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestVerify_RejectsAWrongCommandLine(t *testing.T) {
	for args, want := range map[string]string{
		"":                              "SERVER is missing",
		"http://orthanc:8042":           "SERVER is missing",
		"archive a b":                   "unexpected argument",
		"archive ftp://orthanc":         "address is not valid",
		"archive --since yesterday":     "--since needs",
		"archive --since 1h --all":      "--all",
		"archive --json --ids":          "--ids",
		"archive --label=":              "exactly one label",
		"archive --label a --label b":   "exactly one label",
		"archive --timeout 0s":          "--timeout",
		"archive --report .":            "ordinary file",
		"archive --report absent/r.csv": "cannot create",
		"archive --user alice":          "--password-file",
		"archive --token-header key":    "--token-file",
	} {
		got := runCommand(t, "", append([]string{"verify"}, strings.Fields(args)...)...)
		if got.code != exitUsage || !strings.Contains(got.errOut, want) {
			t.Errorf("verify %s: %+v, want a usage error with %q", args, got, want)
		}
	}
}

// verifyLab is a real Orthanc whose archive is another real Orthanc.
type verifyLab struct {
	t                *testing.T
	orthanc, archive *proctest.Orthanc
	passwordFile     string
}

func startVerifyLab(t *testing.T) *verifyLab {
	t.Helper()
	return startVerifyLabWith(t, nil)
}

// startVerifyLabWith gives the sending Orthanc further settings.
func startVerifyLabWith(t *testing.T, settings map[string]any) *verifyLab {
	t.Helper()
	tools := fleettest.FindTools(t)
	if tools.Orthanc == "" || tools.DicomWeb == "" {
		testenv.SkipOnWindows(t, "needs Orthanc")
		testenv.SkipOrFail(t, "needs Orthanc and its DICOMweb plugin")
	}
	l := &verifyLab{t: t}
	fleet := fleettest.New(t)
	config := proctest.OrthancConfig{Tools: tools, Name: "archive", Plugins: []string{tools.DicomWeb}}
	var err error
	l.archive, err = fleet.StartOrthanc(t.Context(), config)
	l.must(err)
	t.Cleanup(l.archive.Kill)
	config.Name = "orthanc"
	config.User = "alice"
	config.Password = "password"
	config.Settings = map[string]any{"StableAge": 1, "DicomWeb": map[string]any{"Servers": map[string]any{
		"archive":   []string{l.archive.Base + "/dicom-web/"},
		"wrong-url": []string{l.archive.Base + "/wrong/"},
	}}}
	maps.Copy(config.Settings, settings)
	l.orthanc, err = fleet.StartOrthanc(t.Context(), config)
	l.must(err)
	t.Cleanup(l.orthanc.Kill)
	l.passwordFile, err = fleet.WriteFile("password", []byte(config.Password))
	l.must(err)
	return l
}

func (l *verifyLab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// store returns the ID of the study.
func (l *verifyLab) store(o *proctest.Orthanc, images []idptest.Instance) string {
	l.t.Helper()
	stored, err := o.ImportInstances(l.t.Context(), images)
	l.must(err)
	return stored[0].ParentStudy
}

// expect runs verify, and checks its exit code and that its output has the given texts.
func (l *verifyLab) expect(args string, code int, texts ...string) commandResult {
	l.t.Helper()
	got := runCommand(l.t, "", slices.Concat([]string{"verify"}, strings.Fields(args), []string{l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile})...)
	output := strings.Join(strings.Fields(got.out+got.errOut), " ")
	lacksText := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) })
	if got.code != code || lacksText || strings.Contains(output, "Canary") {
		l.t.Errorf("verify %s exits with %d, want %d and %q:\n%s%s", args, got.code, code, texts, got.out, got.errOut)
	}
	return got
}

func TestVerify_ComparesTwoRealOrthancs(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	complete := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	l.store(l.archive, proctest.SyntheticStudy(1, 2))
	incomplete := l.store(l.orthanc, proctest.SyntheticStudy(2, 3))
	l.store(l.archive, proctest.SyntheticStudy(2, 2))
	var anonymized struct{ ID string }
	l.must(l.orthanc.Post(t.Context(), "/studies/"+complete+"/anonymize", struct{}{}, &anonymized))
	missing := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), missing))

	l.expect("archive", exitFailed, incomplete+" incomplete 1 of 3", missing+" missing 1 of 1", l.archive.Base+"/dicom-web/",
		"1 in the archive, 1 missing, 1 incomplete, 0 unchecked", "0 not yet stable, 1 anonymized")
	ids := strings.Fields(l.expect("archive --ids --series", exitFailed).out)
	if len(ids) != 2 || !slices.Contains(ids, missing) || !slices.Contains(ids, incomplete) {
		t.Errorf("the IDs are %q", ids)
	}
	var report verify.Report
	l.must(json.Unmarshal([]byte(l.expect("archive --all --json", exitFailed).out), &report))
	if report.Selected != 4 || len(report.Studies) != 2 || !report.Since.IsZero() {
		t.Errorf("the report is %+v", report)
	}
	l.expect("archive --since 1ms", exitOK, "0 studies")

	// The copy would count as skipped or as unchecked, depending on whether it is read before the third failure.
	_, err := l.orthanc.Do(t.Context(), http.MethodDelete, "/studies/"+anonymized.ID, "", nil)
	l.must(err)
	if got := l.expect("wrong-url --ids", exitInconclusive, "0 missing", "3 unchecked", "HTTP 404", "three failures in a row"); got.out != "" {
		t.Errorf("unchecked studies are printed as findings: %s", got.out)
	}
	l.expect("mistyped", exitInconclusive, "its servers are: archive, wrong-url")
	l.expect("archive --label mistyped", exitInconclusive, "label")
	if got := runCommand(t, "", "verify", "archive", l.orthanc.Base); got.code != exitInconclusive || !strings.Contains(got.errOut, "--user") {
		t.Errorf("without a login: %+v", got)
	}
	if _, err := l.orthanc.Do(t.Context(), http.MethodPut, fmt.Sprintf("/studies/%s/labels/urgent", complete), "", nil); err == nil { // Orthanc 1.12 has added labels.
		l.expect("archive --label urgent", exitOK, `1 study with the label "urgent"`, "1 in the archive")
	}

	// Orthanc accepts the printed IDs.
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/archive/stow", map[string]any{"Resources": ids, "Synchronous": false}, nil))
	l.must(proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error {
		var stored []string
		if err := l.archive.Get(ctx, "/instances", &stored); err != nil || len(stored) == 6 {
			return err
		}
		return fmt.Errorf("the archive has %d images", len(stored))
	}))
	l.expect("archive", exitOK, "3 in the archive")
}
