//go:build orthanc && cgo

package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
)

// This file tests what the status says about a server with Forward.

func (l *forwardLab) readStatus() diagnosis.Status {
	l.t.Helper()
	var response struct{ Data diagnosis.Status }
	if err := l.Get(l.t.Context(), "/dicomweb-oauth/status?quiet", &response); err != nil {
		l.t.Fatal(err)
	}
	return response.Data
}

func (l *forwardLab) awaitNotice(want string) (status diagnosis.Status) {
	l.t.Helper()
	eventually(l.t, func() error {
		if status = l.readStatus(); !strings.Contains(fmt.Sprint(status.Situation), want) {
			return fmt.Errorf("the situation is %q, want %q", status.Situation, want)
		}
		return nil
	})
	return status
}

// describeOutage returns what must not change at a restart.
func (l *forwardLab) describeOutage() string {
	l.t.Helper()
	status := l.readStatus()
	parts := []string{string(status.Status), status.Sending.Text, status.Sending.Advice, fmt.Sprint(status.Situation)}
	for line := range strings.Lines(l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/metrics", "")) {
		if strings.HasPrefix(line, "orthanc_oauth_archive_ok") || strings.HasPrefix(line, "orthanc_oauth_healthy") {
			parts = append(parts, line)
		}
	}
	return strings.Join(parts, "\n")
}

func (l *forwardLab) testSituationInAnOutage(httpStatus int) {
	l.respondWithStatus(httpStatus)
	l.start()
	study := l.importStudy("1.1", "1.2")
	eventually(l.t, l.unsentCountIs(l.t, 1))
	status := l.awaitNotice("1 study (2 images) is waiting, and will be sent automatically")
	if status.Status != diagnosis.Degraded {
		l.t.Errorf("the status is %+v", status)
	}
	for _, route := range []string{"status", "servers", "failures", "doctor"} {
		body := l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/"+route, "")
		for _, advice := range []string{"retry", "resend a study", "study again", "orthanc-oauth resend"} {
			if strings.Contains(body, advice) {
				l.t.Errorf("%s says %q: %s", route, advice, body)
			}
		}
	}
	eventually(l.t, func() error {
		if l.dicomWebMinorVersion(l.t) < reportsRunningJobs { // Debian 12's Orthanc has no labels.
			return nil
		}
		label, labels := l.listUnsent("")[0].Label, l.mustCall(l.t, http.MethodGet, "/studies/"+study+"/labels", "")
		if label == "" || !strings.Contains(labels, `"`+label+`"`) {
			return fmt.Errorf("the list names the label %q, but the study has %s", label, labels)
		}
		return nil
	})

	before := l.describeOutage()
	l.stopCleanly(l.t)
	_, release := l.hangUploads() // Only the stored outage can explain the status.
	l.start()
	if after := l.describeOutage(); after != before {
		l.t.Errorf("before the restart:\n%s\nafter it:\n%s", before, after)
	}

	release()
	l.mustCall(l.t, http.MethodPost, "/dicomweb-oauth/resend", "")
	if status := l.awaitNotice("No study is waiting for pacs; the last upload was"); status.Status != diagnosis.Healthy {
		l.t.Errorf("after the outage, the status is %+v", status)
	}
}

func (l *forwardLab) testSituationWithADeletingScript() {
	l.settings["StableAge"] = neverStable
	l.settings["LuaScripts"] = []string{writeScript(l.t, "delete.lua", "function OnStoredInstance(id) Delete(id) end")}
	l.start()
	l.importStudy("1.1")
	l.importStudy("2.1")
	if status := l.awaitNotice("2 new images were deleted before being forwarded to pacs. No image has been forwarded"); status.Status != diagnosis.Healthy {
		l.t.Errorf("the status is %+v", status)
	}
	for route, want := range map[string]string{"metrics": `orthanc_oauth_forward_deleted_instances_total{server="pacs"} 2`, "doctor": "No image has been forwarded"} {
		if body := l.mustCall(l.t, http.MethodGet, "/dicomweb-oauth/"+route, ""); !strings.Contains(body, want) {
			l.t.Errorf("%s lacks %q: %s", route, want, body)
		}
	}
}

func TestLibrarySituation(t *testing.T) {
	t.Parallel()
	library := libraryPath(t)
	for name, test := range map[string]func(*forwardLab){
		"an outage with status 502": func(l *forwardLab) { l.testSituationInAnOutage(http.StatusBadGateway) },
		"an outage with status 500": func(l *forwardLab) { l.testSituationInAnOutage(http.StatusInternalServerError) },
		"a script deletes images":   (*forwardLab).testSituationWithADeletingScript,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newForwardLab(t, library))
		})
	}
}

func TestLibrarySituation_TheAdviceForACorruptImageWorks(t *testing.T) {
	t.Parallel()
	l := newForwardLab(t, libraryPath(t))
	l.respond(func(w http.ResponseWriter, _ *http.Request, instances []string) {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, storeResponse(nil, instances, 0xC000))
	})
	l.start()
	corrupt := l.importInstances("patient", 16, "1.1")
	l.awaitText("status", "is held")
	l.awaitText("failures", "--since 7d --json; delete the rejected image in Orthanc, and then send a corrected copy")
	l.respond(l.storeAll)
	l.mustCall(t, http.MethodDelete, "/instances/"+corrupt.ID, "")
	l.importInstances("patient", 32, "1.1")
	l.awaitForwarded("pacs:1.1")
	l.awaitUnsent(0)
}
