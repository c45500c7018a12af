//go:build orthanc && cgo

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// cancelFilter denies requests that have the header X-Deny.
const cancelFilter = `function IncomingHttpRequestFilter(method, uri, ip, user, headers) return headers["x-deny"] == nil end`

func testDeniedCancelWhileBusy(l resendLab) {
	var denied, refused atomic.Bool
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		if denied.Load() {
			l.storeAll(w, r, instances)
			return
		}
		refused.Store(true)
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	job := l.send("pacs", l.importStudy("4.1"))
	eventually(l.t, func() error {
		if !refused.Load() {
			return errors.New("the archive has not refused the upload yet")
		}
		return nil
	})
	request, _ := http.NewRequestWithContext(l.t.Context(), http.MethodPost, l.Base+"/jobs/"+job+"/cancel", nil)
	request.Header.Set("X-Deny", "yes")
	response, err := l.HTTP.Do(request)
	if err != nil || response.StatusCode != http.StatusForbidden {
		l.t.Fatalf("the cancel was not denied: %v, %v", response, err)
	}
	response.Body.Close()
	denied.Store(true)
	l.awaitUnsent(0)
	if got := l.archive.takeStored(); !slices.Equal(got, []string{"pacs:4.1"}) || !slices.Contains(l.jobsIn(success), job) {
		l.t.Errorf("%q arrived, or the job has not succeeded", got)
	}
}

// testImageIDs uses the sample files of pydicom, and patient IDs that Orthanc may convert.
func testImageIDs(l resendLab) {
	files := map[string][]byte{}
	for i, patient := range []string{"", "plain", " padded ", "in side", `two\values`, "M\xfcller", "a^b=c|d", strings.Repeat("x", 64), strings.Repeat("x", 300)} {
		uid := fmt.Sprint(testUIDRoot, 100+i)
		files[patient] = idptest.Instance{Class: "1.2.840.10008.5.1.4.1.1.7", SOP: uid + ".1", Study: uid, Series: uid + ".0", PatientID: patient}.Encode(16)
	}
	samples, _ := filepath.Glob(filepath.Join(proctest.FindTools().Dicom, "*.dcm"))
	for _, path := range samples {
		files[path], _ = os.ReadFile(path)
	}
	certain := 0
	for name, file := range files {
		var imported importedInstance
		raw, err := l.Do(l.t.Context(), http.MethodPost, "/instances", "application/dicom", bytes.NewReader(file))
		if err != nil || json.Unmarshal(raw, &imported) != nil {
			continue // Orthanc rejects some of the samples.
		}
		scanner := dicomweb.NewImageScanner("multipart/related; boundary=edge")
		fmt.Fprintf(scanner, "--edge\r\nContent-Length: %d\r\n\r\n%s\r\n--edge--", len(file), file)
		switch image := scanner.Images()[0]; {
		case image.ID == imported.ID && image.Study == imported.ParentStudy:
			certain++
		case !image.Uncertain || image.UID == "":
			l.t.Errorf("%q: the proxy derives %+v, and Orthanc %s", name, image, imported.ID)
		default:
			l.t.Logf("%q is matched by its UID", name)
		}
	}
	if certain < 50 {
		l.t.Errorf("only %d files are identified by their id; is python3-pydicom installed?", certain)
	}
}

// deletingScript deletes the images of patients whose ID contains "gone" as soon as their job has succeeded.
const deletingScript = `function OnJobSuccess(id)
  for _, instance in ipairs(ParseJson(RestApiGet("/jobs/" .. id)).Content.Resources.Instances) do
    if ParseJson(RestApiGet("/instances/" .. instance .. "/patient")).MainDicomTags.PatientID:find("gone", 1, true) then
      RestApiDelete("/instances/" .. instance)
    end
  end
end`

func TestLibraryResend_DemandsProof(t *testing.T) {
	t.Parallel()
	storage := t.TempDir()
	settings := map[string]any{
		"StorageDirectory": storage, "MaximumStorageCacheSize": 0, "ConcurrentJobs": 2,
		"LuaScripts": []string{writeScript(t, "delete.lua", deletingScript)},
	}
	runResendScenarios(t, startResendLab(t, libraryPath(t), reportsRunningJobs, settings),
		resendScenario{"clean jobs are not listed", testCleanJobs},
		resendScenario{"a job is resubmitted after a file was unreadable", func(l resendLab) { testResubmitAfterUnreadableFile(l, storage) }},
		resendScenario{"two images have one UID", testSharedUID},
		resendScenario{"the archive keeps one of two images with one UID", testSharedUIDAsDuplicate},
		resendScenario{"files with irregular headers arrive", testIrregularHeaders},
		resendScenario{"a resend exceeds the archive's limit", testUploadLimit},
		resendScenario{"two tenants", testTenants},
	)
}

// awaitSettled waits until all jobs have ended and been read, and checks the number of listed images.
func (l resendLab) awaitSettled(images int) {
	l.t.Helper()
	l.awaitJobs(0, pending, running)
	eventually(l.t, func() error {
		var list struct{ Data admin.UnsentList }
		if err := l.Get(l.t.Context(), adminRoot+"unsent", &list); err != nil {
			return err
		}
		listed := 0
		for _, study := range list.Data.Studies {
			listed += study.Instances
		}
		if listed != images || list.Data.Backlog.JobsBeingRead > 0 {
			return fmt.Errorf("%+v, want %d images", list.Data, images)
		}
		return nil
	})
}

// testCleanJobs has an archive that assigns new UIDs. The job that fails last shows that the others
// have been settled.
func testCleanJobs(l resendLab) {
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		io.WriteString(w, storeResponse(slices.Repeat([]string{"99.1"}, len(instances)), nil, 0))
	})
	for i, patient := range []string{"gone", "gone Иван", "M\xfcller"} {
		l.send("pacs", l.importInstances(patient, 16, fmt.Sprint(i+1, ".1"), fmt.Sprint(i+1, ".2")).ParentStudy)
	}
	l.awaitJobs(3, success)
	l.respondWithStatus(http.StatusBadGateway)
	l.send("pacs", l.importStudy("4.1"))
	l.awaitSettled(1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:4.1")
}

func testResubmitAfterUnreadableFile(l resendLab, storage string) {
	l.respond(l.storeAll)
	first, second := l.importInstances("skipped", 16, "5.1"), l.importInstances("skipped", 16, "5.2")
	var instance struct {
		File string `json:"FileUuid"`
	}
	if err := l.Get(l.t.Context(), "/instances/"+first.ID, &instance); err != nil {
		l.t.Fatal(err)
	}
	file := filepath.Join(storage, instance.File[:2], instance.File[2:4], instance.File)
	os.Rename(file, file+".away")
	job := l.mustPost("/dicom-web/servers/pacs/stow", map[string]any{"Resources": []string{first.ID, second.ID}, "Synchronous": false})
	l.awaitSettled(2)
	os.Rename(file+".away", file)
	l.post("/jobs/" + job + "/resubmit")
	l.awaitFailure(job, "Orthanc reported success")
	l.awaitSettled(1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:5.1", "pacs:5.2")
}

func testSharedUID(l resendLab) {
	var uploads atomic.Int32
	bothOpen := make(chan struct{})
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		if uploads.Add(1) == 1 {
			<-bothOpen
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		close(bothOpen)
		l.storeAll(w, r, instances)
	})
	l.send("pacs", l.importInstances("first", 16, "6.1").ID)
	l.send("pacs", l.importInstances("second", 16, "6.1").ID)
	l.awaitSettled(1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:6.1", "pacs:6.1")
}

// testSharedUIDAsDuplicate lets the first upload end without a clear result, so that the proxy counts
// the duplicate of the resend as stored.
func testSharedUIDAsDuplicate(l resendLab) {
	l.importInstances("kept", 16, "16.1")
	l.respondWithStatus(http.StatusGatewayTimeout)
	l.send("pacs", l.importInstances("refused", 16, "16.1").ID)
	l.awaitSettled(1)
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, storeResponse(nil, instances, dicomweb.ReasonDuplicate))
	})
	l.post(adminRoot + "resend")
	eventually(l.t, func() error {
		var list struct{ Data admin.UnsentList }
		err := l.Get(l.t.Context(), adminRoot+"unsent?state=held", &list)
		if held := list.Data.Studies; err != nil || len(held) != 1 || !strings.Contains(held[0].Cause, "same SOP Instance UID") {
			return fmt.Errorf("held: %+v: %w", held, err)
		}
		return nil
	})
	l.wantDelivery(adminRoot+"resend", 0, "pacs:16.1")
}

// testIrregularHeaders ends with a job that fails, which shows that the others have been settled.
func testIrregularHeaders(l resendLab) {
	const patient, pixelsTag = "\x10\x00\x20\x00LO\x02\x00P1", "\xe0\x7f\x10\x00"
	l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) {
		io.WriteString(w, storeResponse([]string{"99.1"}, nil, 0))
	})
	for i, c := range []struct {
		uidPrefix string
		change    *strings.Replacer
	}{
		{"", strings.NewReplacer(patient, "", pixelsTag, patient+pixelsTag)},
		{"", strings.NewReplacer(patient, patient+strings.Replace(patient, "P1", "P2", 1))},
		{" ", strings.NewReplacer()},
	} {
		uid := fmt.Sprint(testUIDRoot, 20+i)
		file := idptest.Instance{Class: "1.2.840.10008.5.1.4.1.1.7", SOP: c.uidPrefix + uid + ".1", Study: uid, Series: uid + ".0", PatientID: "P1"}.Encode(16)
		var imported importedInstance
		raw, err := l.Do(l.t.Context(), http.MethodPost, "/instances", "application/dicom", strings.NewReader(c.change.Replace(string(file))))
		if err != nil || json.Unmarshal(raw, &imported) != nil {
			l.t.Fatalf("file %d: %s: %v", i, raw, err)
		}
		l.send("pacs", imported.ID)
		l.awaitJobs(0, pending, running)
	}
	l.respondWithStatus(http.StatusBadGateway)
	l.send("pacs", l.importStudy("23.1"))
	l.awaitSettled(1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:23.1")
}

func testUploadLimit(l resendLab) {
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		switch {
		case len(instances) > 2:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		case slices.Contains(instances, "7.4"):
			w.WriteHeader(http.StatusInternalServerError)
		default:
			l.storeAll(w, r, instances)
		}
	})
	l.send("pacs", l.importStudy("7.1", "7.2", "7.3", "7.4"))
	l.awaitSettled(4)
	l.post(adminRoot + "resend")
	eventually(l.t, func() error {
		var status struct{ Data diagnosis.Status }
		if err := l.Get(l.t.Context(), adminRoot+"status", &status); err != nil {
			return err
		}
		if p := status.Data.Backlog.Progress; p.Remaining > 0 || p.Confirmed != 3 || p.Failed != 1 {
			return fmt.Errorf("progress: %v", p)
		}
		return nil
	})
	l.wantDelivery(adminRoot+"resend", 0, "pacs:7.1", "pacs:7.2", "pacs:7.3", "pacs:7.4")
}

func testTenants(l resendLab) {
	failed, other := l.importStudy("8.1"), l.importStudy("9.1")
	sendTo := func(tenant string, studies ...string) {
		l.mustPost("/dicom-web/servers/pacs/stow", map[string]any{
			"Resources": studies, "Synchronous": false, "HttpHeaders": map[string]string{"X-Tenant": tenant},
		})
	}
	l.respondWithStatus(http.StatusBadGateway)
	sendTo("a", failed)
	sendTo("b", other)
	l.awaitSettled(2)
	l.respond(l.storeAll)
	sendTo("b", failed, other)
	l.awaitSettled(1)
	sendTo("a", failed)
	l.awaitSettled(0)
}
