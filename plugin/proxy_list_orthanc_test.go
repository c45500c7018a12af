//go:build orthanc && cgo

package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/droprecord"
)

// Every DICOMweb plugin must pass this test. Before version 1.18, the proxy keeps the list.
func TestLibraryList_KeepsFailedUploadsUntilTheyArriveOrAreDropped(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), 0, nil)
	retried, withheld := l.study("retried"), l.study("withheld")
	l.send("pacs", retried)
	l.send("pacs", withheld)
	l.awaitUnsent(2)
	l.reset(t)
	l.awaitUnsent(2)
	l.archive.accept(true)
	l.send("pacs", retried)
	l.awaitUnsent(1)
	var status struct{ Data admin.Status }
	if err := l.Get(t.Context(), adminRoot+"status", &status); err != nil || status.Data.Status != admin.Degraded {
		t.Errorf("with an unsent study, the status is %+v, %v", status.Data, err)
	}
	l.mustCall(t, http.MethodPost, adminRoot+"unsent/drop", `{"study": "`+withheld+`"}`)
	eventually(t, func() error {
		if record := l.mustCall(t, http.MethodGet, "/studies/"+withheld+"/metadata", ""); !strings.Contains(record, droprecord.Metadata) {
			return fmt.Errorf("the metadata are %s", record)
		}
		return nil
	})
	l.reset(t)
	l.awaitUnsent(0)
}

func TestLibraryList_HoldsAnUploadThatFailsAfterACancel(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), 0, nil)
	if l.dicomWebMinorVersion(t) >= reportsRunningJobs {
		return // The engine knows which job was cancelled, and lists nothing for it.
	}
	uploading, release := make(chan struct{}), make(chan struct{})
	l.archive.mu.Lock()
	l.archive.script = func(w http.ResponseWriter, _ *http.Request) {
		close(uploading)
		<-release
		w.WriteHeader(http.StatusInsufficientStorage)
	}
	l.archive.mu.Unlock()
	job := l.send("pacs", l.study("cancelled"))
	<-uploading
	l.cancel(job)
	close(release)
	eventually(t, func() error {
		if list := l.mustCall(t, http.MethodGet, adminRoot+"unsent", ""); !strings.Contains(list, `"hold":"cancelled"`) {
			return fmt.Errorf("the list is %s", list)
		}
		return nil
	})
}
