//go:build orthanc && cgo

package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/ops/admin"
)

// keepFirstVersions makes the archive report each image that it has seen before as a duplicate, as Azure does.
func (l resendLab) keepFirstVersions(existing ...string) {
	var seen sync.Map
	for _, name := range existing {
		seen.Store(name, true)
	}
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		var stored, duplicates []string
		for _, name := range instances {
			if _, isDuplicate := seen.LoadOrStore(name, true); isDuplicate {
				duplicates = append(duplicates, name)
			} else {
				stored = append(stored, name)
			}
		}
		if len(duplicates) > 0 {
			w.WriteHeader(http.StatusConflict)
		}
		io.WriteString(w, storeResponse(stored, duplicates, dicomweb.ReasonDuplicateAzure))
	})
}

func (l resendLab) sendAndSettle(study string, listedImages int) {
	l.t.Helper()
	l.send("pacs", study)
	l.awaitSettled(listedImages)
}

func TestLibraryResend_TellsACorrectionFromAHarmlessDuplicate(t *testing.T) {
	t.Parallel()
	runResendScenarios(t, startResendLab(t, libraryPath(t), reportsRunningJobs, map[string]any{"LimitFindInstances": 50}),
		resendScenario{"a repeated or retrieved study raises no alarm", testHarmlessDuplicates},
		resendScenario{"a corrected patient ID is held until the archive stores it", testCorrectedPatient},
		resendScenario{"a drop ends the hold, and is recorded", testDroppedCorrection},
	)
}

func testHarmlessDuplicates(l resendLab) {
	var retrieved []string
	for i := range 120 {
		retrieved = append(retrieved, fmt.Sprint("2.", i+1))
	}
	l.keepFirstVersions(retrieved...)
	repeated := l.importInstances("local", 16, "1.1", "1.2").ParentStudy
	l.sendAndSettle(repeated, 0)
	l.sendAndSettle(repeated, 0)
	l.mustCall(l.t, http.MethodDelete, "/studies/"+repeated, "")
	// An archive that rewrites patient IDs returns the study under its own.
	l.sendAndSettle(l.importInstances("rewritten", 16, "1.1", "1.2").ParentStudy, 0)
	l.sendAndSettle(l.importStudy(retrieved...), 0)
	// The job that fails last shows that the others have been settled.
	l.respondWithStatus(http.StatusBadGateway)
	l.sendAndSettle(l.importStudy("3.1"), 1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:3.1")
	l.expectGet(adminRoot+"status", http.StatusOK, `"status":"healthy"`)
}

func testCorrectedPatient(l resendLab) {
	l.keepFirstVersions()
	wrong := l.importInstances("wrong", 16, "4.1", "4.2").ParentStudy
	l.sendAndSettle(wrong, 0)
	right := l.importInstances("right", 16, "4.1", "4.2", "4.3").ParentStudy
	l.sendAndSettle(right, 2)
	l.mustCall(l.t, http.MethodDelete, "/studies/"+wrong, "")
	l.awaitFailure(l.send("pacs", right), "already present")
	l.awaitSettled(2)
	if held := l.listUnsent("state=held"); len(held) != 1 || held[0].Study != right || !strings.Contains(held[0].Advice, "under another patient") {
		l.t.Errorf("the held studies are %+v", held)
	}
	l.expectGet(adminRoot+"status", http.StatusOK, `"status":"degraded"`)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:4.1", "pacs:4.2")
}

func testDroppedCorrection(l resendLab) {
	l.keepFirstVersions()
	l.sendAndSettle(l.importInstances("wrong", 16, "5.1", "5.2").ParentStudy, 0)
	var dropped []importedInstance
	for _, name := range []string{"5.1", "5.2"} { // The second drop extends the record.
		image := l.importInstances("right", 16, name)
		l.sendAndSettle(image.ID, 1)
		l.actOnUnsent("drop", admin.UnsentSelection{Study: image.ParentStudy}, 1)
		dropped = append(dropped, image)
	}
	later := l.importInstances("right", 16, "5.3")
	var metadata map[string]string
	if err := l.Get(l.t.Context(), "/studies/"+later.ParentStudy+"/metadata?expand", &metadata); err != nil {
		l.t.Fatal(err)
	}
	record, err := droprecord.Parse(metadata[droprecord.Metadata])
	if err != nil || !record.Has("pacs", dropped[0].ID) || !record.Has("pacs", dropped[1].ID) || record.Has("pacs", later.ID) {
		l.t.Errorf("the metadata is %v", metadata)
	}
}
