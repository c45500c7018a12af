//go:build unix

package main

import (
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
)

func TestSend_EndsItsJobAfterASignalAndContinuesWhenRepeated(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			l := startSendLab(t, false)
			const studies = 20 // They need more than two jobs.
			l.storeStudies(studies)
			var out strings.Builder
			program := programCommand(t, l.commandLine("--all --yes")...)
			program.Stdout = &out
			started := make(chan struct{})
			var once sync.Once
			l.setIntercept(func(_ http.ResponseWriter, _ *http.Request, body string) bool {
				if body != "" {
					<-started
					once.Do(func() { program.Process.Signal(signal) })
				}
				return false
			})
			must(t, program.Start())
			close(started)
			program.Wait()
			var jobs []struct{ State string }
			must(t, l.orthanc.Get(t.Context(), "/jobs?expand", &jobs))
			for _, job := range jobs {
				if job.State != "Success" && job.State != "Failure" {
					t.Errorf("a job is still %s", job.State)
				}
			}
			if code := program.ProcessState.ExitCode(); code != exitInterrupted || !strings.Contains(out.String(), "Repeat this command to continue") {
				t.Errorf("send exits with %d:\n%s", code, &out)
			}
			l.expectSend("--all --yes", exitOK, 3*studies-l.uploadedImages.Load())
		})
	}
}
