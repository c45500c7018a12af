//go:build orthanc && cgo

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/idptest"
)

// The instances of these tests have short names such as "3.1", for the first instance of study 3.
const testUIDRoot = "2.25.77."

var testInstanceUID = regexp.MustCompile(regexp.QuoteMeta(testUIDRoot) + `(\d+\.[1-9]\d*)`)

// importedInstance holds Orthanc's ids of an instance and its parents.
type importedInstance struct{ ID, ParentStudy, ParentPatient string }

// importInstances stores instances of one patient, each of the given size, and returns the last.
func (l resendLab) importInstances(patient string, size int, names ...string) (imported importedInstance) {
	l.t.Helper()
	for _, name := range names {
		study, _, _ := strings.Cut(name, ".")
		instance := idptest.Instance{
			Class: "1.2.840.10008.5.1.4.1.1.7", SOP: testUIDRoot + name, Study: testUIDRoot + study, Series: testUIDRoot + study + ".0",
			PatientID: patient, PatientName: "Doe^Jane", Modality: "OT", StudyDate: "20260101",
		}
		raw, err := l.Do(l.t.Context(), http.MethodPost, "/instances", "application/dicom", bytes.NewReader(instance.Encode(size)))
		if err == nil {
			err = json.Unmarshal(raw, &imported)
		}
		if err != nil {
			l.t.Fatal(err)
		}
	}
	return imported
}

func (l resendLab) importStudy(names ...string) (study string) {
	l.t.Helper()
	return l.importInstances("patient-"+names[0], 16, names...).ParentStudy
}

// respond makes the archive read each upload and pass the names of its instances to a function.
func (l resendLab) respond(respond func(w http.ResponseWriter, r *http.Request, instances []string)) {
	l.archive.mu.Lock()
	defer l.archive.mu.Unlock()
	l.archive.script = func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var instances []string
		for _, match := range testInstanceUID.FindAllSubmatch(body, -1) {
			instances = append(instances, string(match[1]))
		}
		w.Header().Set("Content-Type", "application/dicom+json")
		respond(w, r, slices.Compact(instances))
	}
}

func (l resendLab) respondWithStatus(status int) {
	l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) { w.WriteHeader(status) })
}

// storeAll records the instances of an upload and confirms them.
func (l resendLab) storeAll(w http.ResponseWriter, r *http.Request, instances []string) {
	l.archive.mu.Lock()
	defer l.archive.mu.Unlock()
	for _, name := range instances {
		l.archive.stored = append(l.archive.stored, r.PathValue("archive")+":"+name)
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Orthanc") {
			l.t.Errorf("the archive received the header %s", name)
		}
	}
	io.WriteString(w, storeResponse(instances, nil, 0))
}

// storeResponse returns a STOW-RS response in which all failed instances have the same reason.
func storeResponse(stored, failed []string, reason int) string {
	sequence := func(names []string, more string) string {
		var items []string
		for _, name := range names {
			items = append(items, `{"00081155": {"vr": "UI", "Value": ["`+testUIDRoot+name+`"]}`+more+`}`)
		}
		return `{"vr": "SQ", "Value": [` + strings.Join(items, ",") + `]}`
	}
	withReason := fmt.Sprintf(`, "00081197": {"vr": "US", "Value": [%d]}`, reason)
	return `{"00081199": ` + sequence(stored, "") + `, "00081198": ` + sequence(failed, withReason) + `}`
}

// wantDelivery calls a resend route while the archive stores everything, and checks what arrives.
func (l resendLab) wantDelivery(route string, stillUnsent int, want ...string) {
	l.t.Helper()
	l.respond(l.storeAll)
	if a := l.post(route); a.status != http.StatusOK {
		l.t.Fatalf("POST %s: %d %s", route, a.status, a.body)
	}
	l.awaitUnsent(stillUnsent)
	if got := l.archive.takeStored(); !slices.Equal(got, want) {
		l.t.Errorf("POST %s delivered %q, want %q", route, got, want)
	}
}

// awaitFailure waits until the newest entry of the failure log names a job and a cause.
func (l resendLab) awaitFailure(job, cause string) {
	l.t.Helper()
	eventually(l.t, func() error {
		var list struct {
			Data struct{ Failures []transfers.Failure }
		}
		err := l.Get(l.t.Context(), adminRoot+"failures", &list)
		if all := list.Data.Failures; err != nil || len(all) == 0 || all[0].Job != job || !strings.Contains(all[0].Cause, cause) {
			return fmt.Errorf("failures: %+v, want job %s and %q: %w", all, job, cause, err)
		}
		return nil
	})
}

func (l resendLab) awaitLog(from int, text string, count int) {
	l.t.Helper()
	eventually(l.t, func() error {
		if n := strings.Count(l.logText()[from:], text); n != count {
			return fmt.Errorf("the log has %q %d times, want %d", text, n, count)
		}
		return nil
	})
}

func (l resendLab) mustPost(route string, body any) (id string) {
	l.t.Helper()
	var result struct{ ID string }
	if err := l.Post(l.t.Context(), route, body, &result); err != nil {
		l.t.Fatal(err)
	}
	return result.ID
}

// resendScenario leaves nothing unsent, so that the next scenario can use the same Orthanc.
type resendScenario struct {
	name string
	run  func(resendLab)
}

func runResendScenarios(t *testing.T, lab resendLab, scenarios ...resendScenario) {
	for _, scenario := range scenarios {
		if !t.Run(scenario.name, func(t *testing.T) { scenario.run(resendLab{lab.orthancProcess, t, lab.archive}) }) {
			return
		}
	}
}

// These rules hold with every version of the DICOMweb plugin.
func TestLibraryResend_ReportsFailedJobs(t *testing.T) {
	t.Parallel()
	runResendScenarios(t, startResendLab(t, libraryPath(t), 0, map[string]any{"LuaScripts": []string{writeScript(t, "filter.lua", cancelFilter)}}),
		resendScenario{"Orthanc and the proxy derive the same ids", testImageIDs},
		resendScenario{"a response that Orthanc cannot read", testUnreadableResponses},
		resendScenario{"a cancel while the archive is busy", testCancelWhileBusy},
		resendScenario{"a denied cancel while the archive is busy", testDeniedCancelWhileBusy},
		resendScenario{"instances that are already present", testAlreadyPresent},
		resendScenario{"a failed upload names its job", func(l resendLab) {
			l.respondWithStatus(http.StatusInsufficientStorage)
			l.awaitFailure(l.send("pacs", l.importStudy("9.1")), "storage is full")
		}},
	)
}

func testUnreadableResponses(l resendLab) {
	study := l.importStudy("1.1")
	confirmation := storeResponse([]string{"1.1"}, nil, 0)
	for _, write := range []func(http.ResponseWriter){
		func(w http.ResponseWriter) { io.WriteString(w, "["+confirmation+"]") },
		func(w http.ResponseWriter) {
			io.WriteString(w, `<NativeDicomModel><DicomAttribute tag="00081199" vr="SQ"><Item number="1"><DicomAttribute tag="00081155" vr="UI">`+
				`<Value number="1">`+testUIDRoot+`1.1</Value></DicomAttribute></Item></DicomAttribute></NativeDicomModel>`)
		},
		func(w http.ResponseWriter) {
			w.Header().Set("Content-Encoding", "gzip")
			compressed := gzip.NewWriter(w)
			io.WriteString(compressed, confirmation)
			compressed.Close()
		},
	} {
		l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) { write(w) })
		l.awaitFailure(l.send("pacs", study), "could not read the archive's response")
		l.awaitUnsent(0)
	}
}

func testCancelWhileBusy(l resendLab) {
	var refusals atomic.Int32
	l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) {
		refusals.Add(1)
		w.Header().Set("Retry-After", "50") // This is longer than the test waits for the job.
		w.WriteHeader(http.StatusTooManyRequests)
	})
	job := l.send("pacs", l.importStudy("2.1"))
	l.awaitLog(0, "archive is busy", 1)
	l.cancel(job)
	l.awaitUnsent(0)
	if n := refusals.Load(); n != 1 {
		l.t.Errorf("the archive received %d uploads, want 1", n)
	}
	if l.dicomWebMinorVersion(l.t) < reportsRunningJobs { // The job does not say which study it has, so that is held.
		l.expectGet(adminRoot+"unsent", http.StatusOK, `"hold":"cancelled"`)
		l.drop(admin.UnsentSelection{All: true})
	}
}

func testAlreadyPresent(l resendLab) {
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, storeResponse(nil, instances, 45070))
	})
	for range transfers.FailedUploadsThreshold {
		l.awaitFailure(l.send("pacs", l.importStudy("3.1")), "already present")
	}
	l.awaitUnsent(0)
	l.expectGet(adminRoot+"status", http.StatusOK, `"status":"healthy"`)
}

func TestLibraryResend_SendsExactlyTheUnconfirmedInstances(t *testing.T) {
	t.Parallel()
	runResendScenarios(t, startResendLab(t, libraryPath(t), reportsRunningJobs, nil),
		resendScenario{"a patient gets a new study", testPatientGrows},
		resendScenario{"the archive stores a part", testPartialStorage},
		resendScenario{"a job succeeds after a failed upload", testSuccessAfterPause},
		resendScenario{"an upload breaks off and is then reported as duplicates", testDuplicatesAfterBrokenUpload},
		resendScenario{"instances are overwritten, modified or deleted", testChangedInstances},
		resendScenario{"the Url changes", testChangedURL},
		resendScenario{"a job has its own headers", testOwnHeaders},
	)
}

func testPatientGrows(l resendLab) {
	l.respondWithStatus(http.StatusBadGateway)
	l.send("pacs", l.importInstances("growing", 16, "1.1").ParentPatient)
	l.awaitUnsent(1)
	l.importInstances("growing", 16, "1.2", "2.1")
	l.wantDelivery(adminRoot+"resend", 0, "pacs:1.1")
}

func testPartialStorage(l resendLab) {
	const outOfResources, cannotUnderstand = 0xA700, 0xC000
	study := l.importStudy("3.1", "3.2", "3.3")
	for response, want := range map[string][]string{
		storeResponse([]string{"3.1"}, []string{"3.2", "3.3"}, outOfResources):   {"pacs:3.2", "pacs:3.3"},
		storeResponse([]string{"3.1", "3.3"}, []string{"3.2"}, cannotUnderstand): {"pacs:3.2"},
		storeResponse([]string{"3.2"}, nil, 0):                                   {"pacs:3.1", "pacs:3.3"},
		"":                                                                       {"pacs:3.1", "pacs:3.2", "pacs:3.3"},
	} {
		l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) { io.WriteString(w, response) })
		l.send("pacs", study)
		l.awaitUnsent(1)
		l.wantDelivery(adminRoot+"resend", 0, want...)
	}
}

func testSuccessAfterPause(l resendLab) {
	// The first instance is too large for the socket buffers, and Orthanc reads only one instance
	// ahead. So the third is left for the second upload.
	var ids []string
	for i, size := range []int{32 << 20, 16, 16} {
		ids = append(ids, l.importInstances("paused", size, fmt.Sprintf("4.%d", i+1)).ID)
	}
	uploading, proceed := make(chan struct{}), make(chan struct{})
	l.archive.mu.Lock()
	l.archive.script = func(w http.ResponseWriter, r *http.Request) {
		close(uploading)
		<-proceed
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusBadGateway)
	}
	l.archive.mu.Unlock()
	job := l.mustPost("/dicom-web/servers/pacs/stow", map[string]any{"Resources": ids, "Synchronous": false})
	<-uploading
	l.post("/jobs/" + job + "/pause")
	// Orthanc updates a running job twice a second, and stops doing so once it is pausing the job.
	eventually(l.t, func() error {
		var status struct{ EffectiveRuntime float64 }
		if err := l.Get(l.t.Context(), "/jobs/"+job, &status); err != nil || status.EffectiveRuntime < 2 {
			return fmt.Errorf("the job is not pausing yet: %w", err)
		}
		return nil
	})
	close(proceed)
	l.awaitJobs(1, "Paused")
	l.respond(l.storeAll)
	l.post("/jobs/" + job + "/resume")
	l.awaitUnsent(1)
	if !slices.Contains(l.jobsIn(success), job) {
		l.t.Error("the job has not succeeded")
	}
	l.wantDelivery(adminRoot+"resend", 0, "pacs:4.1", "pacs:4.2", "pacs:4.3")
}

func testDuplicatesAfterBrokenUpload(l resendLab) {
	l.respond(func(http.ResponseWriter, *http.Request, []string) { panic(http.ErrAbortHandler) })
	job := l.send("pacs", l.importStudy("5.1", "5.2"))
	l.awaitUnsent(1)
	l.respond(func(w http.ResponseWriter, _ *http.Request, _ []string) {
		w.WriteHeader(http.StatusAccepted)
		io.WriteString(w, storeResponse([]string{"5.2"}, []string{"5.1"}, 45070))
	})
	l.post(adminRoot + "resend")
	l.awaitUnsent(0)
	l.awaitFailure(job, "") // The resend has added no failure.
	l.expectGet(adminRoot+"status", http.StatusOK, `"status":"healthy"`)
}

func testChangedInstances(l resendLab) {
	logged := len(l.logText())
	l.respondWithStatus(http.StatusBadGateway)
	modified := l.importStudy("7.1")
	l.send("pacs", l.importStudy("6.1"))
	l.send("pacs", modified)
	l.awaitUnsent(2)
	l.importStudy("6.1")
	l.mustPost("/studies/"+modified+"/modify", map[string]any{
		"Replace": map[string]string{"PatientID": "corrected"}, "KeepSource": false, "Force": true,
		"Keep": []string{"StudyInstanceUID", "SeriesInstanceUID", "SOPInstanceUID"},
	})
	l.awaitLog(logged, "images did not reach the archive and can no longer be resent", 1)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:6.1")

	// Orthanc skips an instance that is deleted while its job is queued.
	proceed := make(chan struct{})
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		<-proceed
		l.storeAll(w, r, instances)
	})
	l.send("pacs", l.importStudy("8.1"))
	deleted := l.importInstances("queued", 16, "9.1", "9.2")
	l.send("pacs", deleted.ParentStudy)
	if _, err := l.Do(l.t.Context(), http.MethodDelete, "/instances/"+deleted.ID, "", nil); err != nil {
		l.t.Error(err)
	}
	close(proceed)
	l.awaitLog(logged, "images did not reach the archive and can no longer be resent", 2)
	l.wantDelivery(adminRoot+"resend", 0, "pacs:8.1", "pacs:9.1")
}

func testChangedURL(l resendLab) {
	l.respondWithStatus(http.StatusBadGateway)
	job := l.send("pacs", l.importStudy("10.1"))
	l.awaitUnsent(1)
	l.updateConfig(l.t, l.archive.settings(map[string]string{"pacs": "new"}))
	l.expect(http.MethodPost, adminRoot+"reload", http.StatusOK, "pacs")
	l.wantDelivery(adminRoot+"resend", 1)
	l.wantDelivery(adminRoot+"jobs/"+job+"/resend", 0, "new:10.1")
}

func testOwnHeaders(l resendLab) {
	l.respondWithStatus(http.StatusBadGateway)
	for i, header := range []string{"Authorization", "X-Tenant"} {
		study := l.importStudy(fmt.Sprintf("%d.1", 11+i))
		l.mustPost("/dicom-web/servers/pacs/stow", map[string]any{
			"Resources": []string{study}, "Synchronous": false, "HttpHeaders": map[string]string{header: "Bearer own"},
		})
		l.awaitUnsent(i + 1)
	}
	l.send("pacs", l.importStudy("13.1"))
	l.awaitUnsent(3)
	l.wantDelivery(adminRoot+"resend", 2, "new:13.1")
}

func TestLibraryResend_Automatic(t *testing.T) {
	t.Parallel()
	archive := newSwitchableArchive(t)
	settings := archive.settings(map[string]string{"pacs": "pacs"})
	settings["DicomWebOAuth"].(map[string]any)["Resend"] = true
	runResendScenarios(t, startResendLabFor(t, archive, libraryPath(t), reportsRunningJobs, settings),
		resendScenario{"a busy archive holds a job only briefly", testShortBusyWait},
		resendScenario{"an upload whose token was rejected late is sent again at once", testLateRejection},
	)
}

// After 4 s, the archive asks for a pause that is too long for the short wait. An upload with the
// full wait of a minute would succeed after that pause, and never be listed.
func testShortBusyWait(l resendLab) {
	submittedAt := time.Now()
	var hasAskedForPause atomic.Bool
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		if hasAskedForPause.Load() {
			l.storeAll(w, r, instances)
			return
		}
		if time.Since(submittedAt) > 4*time.Second {
			hasAskedForPause.Store(true)
			w.Header().Set("Retry-After", "20")
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	l.send("pacs", l.importStudy("1.1"))
	l.awaitUnsent(1)
	if waited := time.Since(submittedAt); waited < 4*time.Second {
		l.t.Errorf("the upload waited only %v", waited)
	}
	l.wantDelivery(adminRoot+"resend", 0, "pacs:1.1")
}

func testLateRejection(l resendLab) {
	var uploads atomic.Int32
	l.respond(func(w http.ResponseWriter, r *http.Request, instances []string) {
		if uploads.Add(1) == 1 {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		l.storeAll(w, r, instances)
	})
	job := l.send("pacs", l.importInstances("large", 16<<20, "2.1").ID) // It exceeds the replay buffer.
	l.awaitFailure(job, "token")
	l.awaitUnsent(0)
	if got := l.archive.takeStored(); !slices.Equal(got, []string{"pacs:2.1"}) {
		l.t.Errorf("%q arrived", got)
	}
}
