package main

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
)

// olderLine begins the line of the summary that counts the studies before the period.
const olderLine = "Older:"

// startPeriod waits until Orthanc's clock has passed the last change of the given study. It returns
// a flag --since that leaves out this study, and selects those that are stored from now on.
func (l *verifyLab) startPeriod(after string) (flag string) {
	l.t.Helper()
	var study struct{ LastUpdate string }
	l.must(l.orthanc.Get(l.t.Context(), "/studies/"+after, &study))
	l.must(proctest.Eventually(l.t.Context(), time.Minute, func(ctx context.Context) error {
		now, err := l.orthanc.Do(ctx, http.MethodGet, "/tools/now", "", nil)
		if err == nil && string(now) <= study.LastUpdate {
			return errors.New("the study has changed in the current second")
		}
		flag = "--since " + string(now)
		return err
	}))
	return flag
}

// expectNoOlderLine is like expect, and also checks that the output does not mention older studies.
func (l *verifyLab) expectNoOlderLine(args string, code int, texts ...string) {
	l.t.Helper()
	got := l.expect(args, code, texts...)
	if output := got.out + got.errOut; strings.Contains(strings.ToLower(output), "older") {
		l.t.Errorf("verify %s mentions older studies:\n%s", args, output)
	}
}

func TestVerify_CountsTheStudiesBeforeThePeriod(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	old := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	since := l.startPeriod(old)
	const line = olderLine + " 2 studies not checked."

	// Neither a failed nor a successful upload moves a study into the period.
	upload := map[string]any{"Resources": []string{old}}
	if err := l.orthanc.Post(t.Context(), "/dicom-web/servers/wrong-url/stow", upload, nil); err == nil {
		t.Fatal("the upload to a wrong URL has succeeded")
	}
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/archive/stow", upload, nil))
	l.expect("archive "+since, exitOK, "Selected: 0 studies", line, "with --all and without --since", "do not send studies that were never meant for this archive")

	recent := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), recent))
	l.expect("archive "+since, exitFailed, "1 missing", line)
	l.expect("wrong-url "+since, exitInconclusive, "1 unchecked", line)
	if got := l.expect("archive --ids "+since, exitFailed, line); got.out != recent+"\n" {
		t.Errorf("the standard output of --ids is %q, want only the ID %s", got.out, recent)
	}
	l.expectNoOlderLine("archive --json "+since, exitFailed, `"selected": 1`)
	l.expectNoOlderLine("archive", exitFailed, "Selected: 3 studies")
	l.expectNoOlderLine("archive --all", exitFailed, "1 in the archive, 2 missing")
	l.expectNoOlderLine("mistyped "+since, exitInconclusive)

	l.store(l.archive, proctest.SyntheticStudy(3, 1))
	if got := l.expect("archive "+since, exitOK, "1 in the archive", line); got.errOut != "" {
		t.Errorf("a clean check writes to standard error, which cron would mail: %s", got.errOut)
	}
}

func TestVerify_CountsOnlyTheOlderStudiesWithTheLabel(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	old := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	since := l.startPeriod(old)
	recent := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), recent))

	var system struct{ HasLabels bool }
	l.must(l.orthanc.Get(t.Context(), "/system", &system))
	if !system.HasLabels {
		l.expectNoOlderLine("archive --label both "+since, exitInconclusive, "--label needs Orthanc 1.12")
		return
	}
	for _, path := range []string{old + "/labels/both", recent + "/labels/both", old + "/labels/prior", recent + "/labels/urgent"} {
		_, err := l.orthanc.Do(t.Context(), http.MethodPut, "/studies/"+path, "", nil)
		l.must(err)
	}
	const line = olderLine + " 1 study not checked."
	l.expect("archive --label both "+since, exitFailed, "1 missing", line)
	l.expect("archive --label prior "+since, exitInconclusive, "selects no study", line)
	l.expectNoOlderLine("archive --label urgent "+since, exitFailed, "1 missing")
	l.expectNoOlderLine("archive --label mistyped "+since, exitInconclusive, "selects no study")
	l.expectNoOlderLine("archive --label both --all", exitFailed, "2 missing")
}
