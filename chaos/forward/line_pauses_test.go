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
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/testenv"
)

// manualSend is a study in an Orthanc behind a slow line. Nothing resends it, so its only job must succeed.
type manualSend struct {
	*member
	archive *stow.Archive
	line    *stow.Line
	study   string
	uids    []string
	job     struct{ ID, State string }
}

func newManualSend(t *testing.T, withSidecar bool, imageCount int) *manualSend {
	s := newSite(t)
	send := &manualSend{archive: s.AddServer(server, false)}
	send.line = s.addLine(send.archive.URL, stow.Limits{})
	send.member = s.newSender(2, time.Hour)
	if withSidecar {
		send.replacePluginWithSidecar()
		send.Config.Settings["HttpTimeout"] = 3600
	}
	send.Start()
	images := withPixels(studies(1, imageCount), ctImageBytes)
	send.study = store(t, send, images)[0].ParentStudy
	send.uids = testsite.UIDs(images)
	return send
}

func (s *manualSend) submit() {
	var err error
	s.job.ID, err = s.Submit(s.site.T.Context(), server, s.study)
	must(s.site.T, err)
}

func (s *manualSend) waitUntil(what string, isDone func() bool) {
	s.site.T.Helper()
	testsite.Await(s.site.T, catchUpTimeout, func() error {
		if !isDone() {
			return errors.New("waited in vain until " + what)
		}
		return nil
	})
}

func (s *manualSend) hasEnded() bool {
	must(s.site.T, s.Get(s.site.T.Context(), "/jobs/"+s.job.ID, &s.job))
	return s.job.State == "Success" || s.job.State == "Failure"
}

func (s *manualSend) requireSuccess() {
	s.waitUntil("the job ends", s.hasEnded)
	if s.job.State != "Success" {
		s.site.T.Fatalf("the job has failed:\n%s", s.Log(2000))
	}
	must(s.site.T, s.archive.CheckHas(s.uids))
}

// blackOut drops all packets of the line for a minute. It calls meanwhile at the beginning.
func (s *manualSend) blackOut(meanwhile func()) {
	restore := dropPackets(s.site.T, s.site.Servers[server].URL)
	meanwhile()
	time.Sleep(time.Minute)
	restore()
}

// dropPackets drops all packets to and from the port of a URL. The test must have its own network namespace.
func dropPackets(t *testing.T, address string) (restore func()) {
	port := parseURL(t, address).Port()
	nft := func(format string) {
		if output, err := exec.CommandContext(t.Context(), "nft", fmt.Sprintf(format, port)).CombinedOutput(); err != nil {
			t.Fatalf("nft: %v: %s", err, output)
		}
	}
	nft("add table ip port%s { chain lost { type filter hook input priority 0; tcp dport %[1]s drop; tcp sport %[1]s drop; }; }")
	return func() { nft("delete table ip port%s") }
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
			paths, err := filepath.Glob(filepath.Join(send.site.Storage(), "*/*/*"))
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
