//go:build unix

package main

import (
	"errors"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

func TestCommands_WaitForAListThatIsStillBeingRead(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	held := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	l.failJob(map[string]any{"Resources": []string{held}, "HttpHeaders": map[string]string{"X-Tenant": "other"}})
	l.wantList(held + " 2 headers")
	l.must(l.orthanc.AwaitStable(t.Context(), held))

	// A pipe stands for a disk that is slow to deliver the page.
	l.sidecar.Stop()
	page := l.fleet.Dir() + "/sidecar.state/unsent-1.json"
	content, err := os.ReadFile(page)
	l.must(err)
	l.must(os.Remove(page))
	l.must(syscall.Mkfifo(page, 0o600))
	l.startAgain()

	sidecar := "--sidecar=" + l.fleet.Dir() + "/sidecar.json"
	send := []string{"send", "cloud", "--all", "--yes", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile}
	l.expectImages("a command", 0, func() {
		wantTexts(t, runCommand(t, "", "status", sidecar, "--timeout=1m"), exitFailed, "is still being read")
		for _, command := range [][]string{{"unsent", sidecar}, l.commandLine("resend"), l.commandLine("unsent drop --all")} {
			wantTexts(t, runCommand(t, "", append(command, "--timeout=3s")...), exitFailed, "still reading its list")
		}
		wantTexts(t, runCommand(t, "", append(send, "--timeout=3s")...), exitInconclusive, "still reading its list")
	})

	refusals := l.countRefusals()
	done := make(chan struct{})
	go func() {
		defer close(done)
		wantTexts(t, runCommand(t, "", "unsent", sidecar, "--timeout=1m"), exitOK, held)
	}()
	defer func() { <-done }()
	waitfor.Success(t, waitfor.HangTimeout, func() error {
		if l.countRefusals() == refusals {
			return errors.New("the command has not asked yet")
		}
		return nil
	})
	l.must(os.WriteFile(page, content, 0o600))
	l.expectImages("send", 0, func() { wantTexts(t, runCommand(t, "", send...), exitFailed, "1 study, held by the sidecar") })
}

// countRefusals returns the line of the metrics that counts the 503s of the route for unsent studies.
func (l *sidecarLab) countRefusals() string {
	metrics, err := l.sidecar.Do(l.t.Context(), http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
	l.must(err)
	for line := range strings.Lines(string(metrics)) {
		if strings.Contains(line, `endpoint="unsent"`) && strings.Contains(line, `"503"`) {
			return line
		}
	}
	return ""
}
