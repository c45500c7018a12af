//go:build chaos

package forward

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/testkit/testenv"
)

// manualSend is a study in an Orthanc behind a slow line. Nothing resends it, so its only job must succeed.
type manualSend struct {
	*member
	archive *stow.Archive
	line    *stow.Line
	port    int
	study   string
	uids    []string
	job     struct{ ID, State string }
}

func newManualSend(t *testing.T, withSidecar bool, imageCount int) *manualSend {
	s := newSite(t)
	send := &manualSend{archive: s.addCountingArchive(server, false)}
	send.line, send.port = s.addLine(send.archive.URL, stow.Limits{})
	send.member = s.newSender(2, time.Hour)
	if withSidecar {
		delete(s.section["Servers"].(map[string]any)[server].(map[string]any), "Forward")
		send.replacePluginWithSidecar()
		send.config.Settings["HttpTimeout"] = 3600
	}
	send.start()
	images := withPixels(studies(1, imageCount), ctImageBytes)
	send.study = store(t, send.Orthanc, images)[0].ParentStudy
	send.uids = uidsOf(images)
	return send
}

func (s *manualSend) submit() {
	request := map[string]any{"Resources": []string{s.study}, "Synchronous": false}
	must(s.site.t, s.Post(s.site.t.Context(), "/dicom-web/servers/"+server+"/stow", request, &s.job))
}

func (s *manualSend) waitUntil(what string, isDone func() bool) {
	s.site.t.Helper()
	await(s.site.t, catchUpTimeout, func() error {
		if !isDone() {
			return errors.New("waited in vain until " + what)
		}
		return nil
	})
}

func (s *manualSend) hasEnded() bool {
	must(s.site.t, s.Get(s.site.t.Context(), "/jobs/"+s.job.ID, &s.job))
	return s.job.State == "Success" || s.job.State == "Failure"
}

func (s *manualSend) requireSuccess() {
	s.waitUntil("the job ends", s.hasEnded)
	if s.job.State != "Success" {
		s.site.t.Fatalf("the job has failed:\n%s", s.Log(2000))
	}
	must(s.site.t, s.archive.CheckHas(s.uids))
}

// blackOut drops all packets of the line for a minute. It calls meanwhile at the beginning.
func (s *manualSend) blackOut(meanwhile func()) {
	nft := func(format string) {
		if output, err := exec.CommandContext(s.site.t.Context(), "nft", fmt.Sprintf(format, s.port)).CombinedOutput(); err != nil {
			s.site.t.Fatalf("nft: %v: %s", err, output)
		}
	}
	nft("add table ip line%d { chain lost { type filter hook input priority 0; tcp dport %[1]d drop; tcp sport %[1]d drop; }; }")
	meanwhile()
	time.Sleep(time.Minute)
	nft("delete table ip line%d")
}

func TestLine_AnUploadSurvivesABlackout(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "nft")
	if !testenv.InNetworkNamespace(t) {
		return
	}
	subtests := map[string]func(*testing.T){}
	for name, withSidecar := range map[string]bool{"plugin": false, "sidecar": true} {
		subtests[name+" while sending"] = func(t *testing.T) {
			send := newManualSend(t, withSidecar, 60)
			send.submit()
			send.waitUntil("the upload begins", func() bool { return send.line.Bytes() > ctImageBytes })
			send.blackOut(func() {})
			send.requireSuccess()
		}
		subtests[name+" while waiting for the response"] = func(t *testing.T) {
			send := newManualSend(t, withSidecar, 10)
			respond := send.archive.Stall()
			send.submit()
			send.waitUntil("the upload is complete", func() bool { return send.archive.CountReceived() > 0 })
			send.blackOut(respond)
			send.requireSuccess()
		}
	}
	runSideBySide(t, subtests)
}

// A file lease blocks Orthanc's read. Linux breaks a lease after 45 s, so package httpserver tests longer
// pauses in virtual time.
func TestLine_OrthancMayReadItsFilesSlowly(t *testing.T) {
	t.Parallel()
	subtests := map[string]func(*testing.T){}
	for name, withSidecar := range map[string]bool{"plugin": false, "sidecar": true} {
		subtests[name] = func(t *testing.T) {
			send := newManualSend(t, withSidecar, 2)
			paths, err := filepath.Glob(filepath.Join(send.site.fleet.Dir(), "storage/*/*/*"))
			must(t, err)
			for _, path := range paths {
				file, err := os.Open(path)
				must(t, err)
				t.Cleanup(func() { _ = file.Close() })
				_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
				must(t, err)
			}
			submittedAt := time.Now()
			send.submit()
			send.requireSuccess()
			if took := time.Since(submittedAt); took < time.Minute {
				t.Errorf("the leases have delayed the job by only %v", took)
			}
		}
	}
	runSideBySide(t, subtests)
}
