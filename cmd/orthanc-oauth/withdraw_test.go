package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/send"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// oneWorker has the settings with which a single upload makes all other jobs wait.
func oneWorker() map[string]any { return map[string]any{"ConcurrentJobs": 1} }

// occupyWorker submits a user's job for a study, whose upload hangs until release is called. Hang makes the archive call its
// argument for each upload.
func (l *verifyLab) occupyWorker(server, study string, hang func(wait func())) (release func()) {
	l.t.Helper()
	var hasBegun atomic.Bool
	mayEnd := make(chan struct{})
	hang(sync.OnceFunc(func() {
		hasBegun.Store(true)
		<-mayEnd
	}))
	release = sync.OnceFunc(func() { close(mayEnd) })
	l.t.Cleanup(release)
	l.must(l.orthanc.Post(l.t.Context(), "/dicom-web/servers/"+server+"/stow", map[string]any{"Resources": []string{study}, "Synchronous": false}, nil))
	l.awaitJob("hanging", func(orthanc.Job) bool { return hasBegun.Load() })
	return release
}

func (l *verifyLab) awaitJob(what string, isWanted func(orthanc.Job) bool) {
	l.t.Helper()
	waitfor.Success(l.t, waitfor.HangTimeout, func() error {
		var jobs []orthanc.Job
		l.must(l.orthanc.Get(l.t.Context(), "/jobs?expand", &jobs))
		if !slices.ContainsFunc(jobs, isWanted) {
			return fmt.Errorf("Orthanc has no %s job", what)
		}
		return nil
	})
}

// runBehindUsersJob runs a command until its job waits, calls withhold, and frees the worker once that job is withdrawn.
func (l *verifyLab) runBehindUsersJob(args []string, withhold, release func()) commandResult {
	l.t.Helper()
	result := make(chan commandResult, 1)
	go func() { result <- runCommand(l.t, "", args...) }()
	l.awaitJob("waiting", func(j orthanc.Job) bool { return j.State == orthanc.JobPending })
	withhold()
	l.awaitJob("withdrawn", send.IsWithdrawn)
	release()
	return <-result
}

func TestSend_WithdrawsAWaitingJobWhoseStudyIsWithheld(t *testing.T) {
	t.Parallel()
	l := startSendLabWith(t, true, oneWorker())
	ids := l.storeStudies(2)
	release := l.occupyWorker("archive", ids[0], func(wait func()) {
		l.setIntercept(func(_ http.ResponseWriter, r *http.Request, _ string) bool {
			if r.Method == http.MethodPost {
				wait()
			}
			return false
		})
	})
	got := l.runBehindUsersJob(l.commandLine("--yes --study "+ids[1]), func() {
		wantTexts(t, l.operate("unsent drop --withhold --study "+ids[1]), exitOK)
	}, release)
	wantTexts(t, got, exitOK, "1 study, withheld", "Done: 0 arrived, 0 failed, 0 left, 1 left out.")
	l.awaitArchive(map[string]int{ids[0]: 3})
	l.awaitUnsent(map[string]string{})
}

func TestResend_WithdrawsAWaitingJobWhoseStudyIsWithheld(t *testing.T) {
	t.Parallel()
	for name, overridesDrop := range map[string]bool{"a waiting study": false, "a held study that is sent by name": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := startSidecarLabWith(t, oneWorker())
			users := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
			study := l.storeAndSettle(2, 0, 2)
			if overridesDrop {
				l.run("unsent drop --withhold --study "+study, exitOK, 0)
			}
			l.failJob(resources(study))
			l.wantList(study + " 2")
			if overridesDrop {
				l.run("resend --yes", exitOK, 0, "1 held study was not sent")
			}
			release := l.occupyWorker("cloud", users, func(wait func()) {
				l.failWith(func(w http.ResponseWriter, r *http.Request) {
					io.Copy(io.Discard, r.Body)
					l.failWith(nil)
					wait()
					w.WriteHeader(http.StatusInsufficientStorage)
				})
			})
			got := l.runBehindUsersJob(l.commandLine("unsent resend --yes --study "+study), func() {
				l.run("unsent drop --withhold --study "+study, exitOK, 0)
			}, release)
			if wantTexts(t, got, exitOK, "was dropped meanwhile"); strings.Contains(got.out, "1 study has arrived") {
				t.Errorf("the withheld study counts as arrived:\n%s", got.out)
			}

			// The user's upload has failed right after the cancel, which must not be taken for its cause.
			l.wantList(users + " 2")
			l.run("resend --yes", exitOK, 2, "1 study has arrived")
			l.awaitArchive(map[string]int{users: 2})
		})
	}
}
