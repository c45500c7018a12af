//go:build orthanc && cgo

package main

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// Orthanc throws one of Boost's exceptions when it describes a queued job for an empty ZIP file.
func TestLibraryExceptions_DoNotEndOrthanc(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), 0, nil)
	l.archive.accept(true)
	release := l.archive.hold()
	l.send("pacs", l.study("before"))
	l.awaitJobs(1, running)

	var export struct{ ID string }
	if err := l.Post(t.Context(), "/tools/create-archive", map[string]any{"Resources": []string{}, "Asynchronous": true}, &export); err != nil {
		t.Fatal(err)
	}
	// The plugin reads jobs in order, so it has survived the first read when it begins the second.
	l.awaitRead(export.ID)
	l.awaitRead(l.send("pacs", l.study("after")))

	release()
	eventually(t, func() error { return l.Get(t.Context(), "/jobs/"+export.ID, new(struct{})) }) // The export has run.
	l.awaitJobs(0, pending, running)
	if got := l.archive.takeStored(); !slices.Equal(got, []string{"pacs:after", "pacs:before"}) {
		t.Errorf("%q arrived, want both studies", got)
	}

	l.archive.accept(false)
	failed := l.study("failed")
	l.send("pacs", failed)
	l.awaitUnsent(1)
	l.awaitResolved(map[string]bool{failed: false})
	l.stopCleanly(t)
}

// awaitRead waits until Orthanc's verbose log shows that a plugin asks for a job.
func (l resendLab) awaitRead(job string) {
	l.t.Helper()
	eventually(l.t, func() error {
		select {
		case <-l.Done():
			l.t.Fatalf("Orthanc ended by %s", l.State())
		default:
		}
		for line := range strings.Lines(l.logText()) {
			if strings.Contains(line, "Plugin making REST") && strings.Contains(line, "/jobs/"+job) {
				return nil
			}
		}
		return errors.New("the plugin has not read job " + job)
	})
}
