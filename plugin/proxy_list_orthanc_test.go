//go:build orthanc && cgo

package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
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
	var status struct{ Data diagnosis.Status }
	if err := l.Get(t.Context(), adminRoot+"status", &status); err != nil || status.Data.Status != diagnosis.Degraded {
		t.Errorf("with an unsent study, the status is %+v, %v", status.Data, err)
	}
	l.drop(admin.UnsentSelection{Study: withheld})
	eventually(t, func() error {
		if record := l.mustCall(t, http.MethodGet, "/studies/"+withheld+"/metadata", ""); !strings.Contains(record, droprecord.Metadata) {
			return fmt.Errorf("the metadata are %s", record)
		}
		return nil
	})
	l.reset(t)
	l.awaitUnsent(0)
}

// Every DICOMweb plugin must pass this test too.
func TestLibraryList_HoldsACorrectedPatientButNoRepeatedStudy(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), 0, nil)
	l.keepFirstVersions()
	wrong := l.importInstances("wrong", 16, "1.1", "1.2").ParentStudy
	// The repeated study has its own UIDs, because the plugin may examine its job only after the correction.
	repeated := l.importInstances("repeated", 16, "2.1", "2.2").ParentStudy
	for _, study := range []string{wrong, repeated, repeated} {
		l.send("pacs", study)
		l.awaitJobs(0, pending, running)
	}
	right := l.importInstances("right", 16, "1.1", "1.2").ParentStudy
	l.send("pacs", right)
	l.awaitUnsent(1)
	l.mustCall(t, http.MethodDelete, "/studies/"+wrong, "")
	l.send("pacs", right)
	l.awaitJobs(0, pending, running)
	if held := l.listUnsent(""); len(held) != 1 || held[0].Study != right || !strings.Contains(held[0].Advice, "under another patient") {
		t.Errorf("the unsent studies are %+v", held)
	}
}

func (l resendLab) drop(selection admin.UnsentSelection) {
	l.t.Helper()
	if err := l.Post(l.t.Context(), adminRoot+"unsent/drop", selection, nil); err != nil {
		l.t.Fatal(err)
	}
}

// testEntryRoutes goes through the steps of the command resend. The engine's entries have no record.
func testEntryRoutes(l resendLab) {
	l.t.Helper()
	confirm := func(id string, failedAt time.Time) error {
		return l.Post(l.t.Context(), adminRoot+"unsent/confirm", admin.Confirmation{ID: id, FailedAt: failedAt}, nil)
	}
	if l.dicomWebMinorVersion(l.t) >= reportsRunningJobs {
		if confirm("none", time.Now()) == nil {
			l.t.Error("an unknown entry was confirmed")
		}
		return
	}
	l.archive.accept(false)
	study := l.study("entry")
	l.send(plainServer, study)
	l.awaitUnsent(1)
	l.expect(http.MethodPost, adminRoot+"resend", http.StatusConflict, `"kind":"resent_by_command"`)
	var list struct{ Data admin.UnsentList }
	var entry struct{ Data proxylist.Record }
	if err := l.Get(l.t.Context(), adminRoot+"unsent", &list); err != nil {
		l.t.Fatal(err)
	}
	id := list.Data.Studies[0].ID
	if err := l.Get(l.t.Context(), adminRoot+"unsent/entry?id="+url.QueryEscape(id), &entry); err != nil || entry.Data.Study != study {
		l.t.Fatalf("the record is %+v, %v", entry.Data, err)
	}
	if confirm(id, entry.Data.FailedAt.Add(-time.Second)) == nil {
		l.t.Error("an outdated comparison has cleared the entry")
	}
	if err := confirm(id, entry.Data.FailedAt); err != nil {
		l.t.Error(err)
	}
	l.awaitUnsent(0)
	l.archive.accept(true) // The later cases need a server whose last upload has succeeded.
	l.send(plainServer, study)
	l.awaitUnsent(0)
	l.archive.takeStored()
	l.archive.accept(false)
}
