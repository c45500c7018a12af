package transfers

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/dicomweb"
)

func rejectedToken() *problem.Problem {
	return &problem.Problem{Code: problem.CodeCredentials, Side: problem.SideArchive, RemoteStatus: http.StatusUnauthorized}
}

func TestTracker_FailedQueriesDoNotHideAFailedUpload(t *testing.T) {
	tracker := NewTracker()
	full := Response{Status: http.StatusInsufficientStorage}.Explain(dicomweb.OpStore)
	tracker.RecordFailure(Failure{Operation: dicomweb.OpStore, RequestID: "upload"}, full)
	for range 10 * MaxFailures {
		tracker.RecordFailure(Failure{Operation: dicomweb.OpQuery}, rejectedToken())
	}
	tracker.SetJob([]string{"upload"}, "job", "study")
	recent, total := tracker.Failures()
	hasUpload := slices.ContainsFunc(recent, func(f Failure) bool { return f.Job == "job" })
	if !hasUpload || len(recent) != MaxFailures+1 || total != 10*MaxFailures+1 {
		t.Errorf("%d of %d failures are kept; the upload is among them: %v", len(recent), total, hasUpload)
	}
	record := tracker.Record()
	if record.LastFailure.Operation != dicomweb.OpQuery || record.LastFailedUpload.Job != "job" {
		t.Errorf("last failure %+v, last failed upload %+v", record.LastFailure, record.LastFailedUpload)
	}
	if record.Archive.Cause != full.Cause || record.Archive.QueriesOnly {
		t.Errorf("%+v, want the cause of the upload", record.Archive)
	}
}

func TestTracker_TellsWhetherOnlyQueriesFail(t *testing.T) {
	unreachable := &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive}
	for name, c := range map[string]struct {
		operations  []string
		problem     *problem.Problem
		queriesOnly bool
	}{
		"a rejected query":              {[]string{dicomweb.OpQuery}, rejectedToken(), true},
		"a rejected upload and a query": {[]string{dicomweb.OpStore, dicomweb.OpQuery}, rejectedToken(), false},
		"no connection for a query":     {[]string{dicomweb.OpQuery}, unreachable, false},
	} {
		tracker := NewTracker()
		for _, operation := range c.operations {
			tracker.RecordFailure(Failure{Operation: operation}, c.problem)
		}
		if status := tracker.Record().Archive; !status.Fails() || status.QueriesOnly != c.queriesOnly {
			t.Errorf("%s: %+v", name, status)
		}
	}
}

func TestForNewURL_BlamesNoEarlierFailureOnTheNewURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker()
		tracker.RecordJobFailure(Failure{Job: "1"})
		time.Sleep(time.Second)
		tracker = tracker.ForNewURL()
		if f := tracker.Record().LastFailedUpload; f != nil {
			t.Errorf("the failure at the old URL counts: %+v", f)
		}
		tracker.RecordJobFailure(Failure{Job: "2"})
		if tracker.Record().LastFailedUpload == nil {
			t.Error("the failure at the new URL does not count")
		}
	})
}
