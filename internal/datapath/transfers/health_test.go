package transfers

import (
	"testing"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/dicomweb"
)

func TestHealth_ReportsTheCauseThatStillApplies(t *testing.T) {
	fails := func(f problem.Problem, upload bool) func(*archiveHealth) {
		f.Side = problem.SideArchive
		return func(h *archiveHealth) { h.recordFailure(&f, upload) }
	}
	full, down := fails(problem.Problem{Cause: "full"}, true), fails(problem.Problem{Code: problem.CodeConnection, Cause: "down"}, true)
	hangs, bad := fails(problem.Problem{Code: problem.CodeTimeout, Cause: "hangs"}, true), fails(problem.Problem{StudySpecific: true, Cause: "bad"}, true)
	slow := fails(problem.Problem{Code: problem.CodeTimeout, Cause: "slow"}, false)
	late := fails(problem.Problem{Code: problem.CodeCredentials, RemoteStatus: 401, Transient: true, Cause: "late"}, true)
	query, stored := (*archiveHealth).RecordResponse, func(h *archiveHealth) { h.RecordResponse(); h.recordSuccess(true) }
	type sequence = []func(*archiveHealth)
	for name, c := range map[string]struct {
		sequence sequence
		cause    string
	}{
		"full, and it answers queries":  {sequence{full, query}, "full"},
		"hangs over uploads only":       {sequence{hangs, query}, "hangs"},
		"was down, and answers queries": {sequence{down, query}, ""},
		"full, then down":               {sequence{full, down}, "down"},
		"down, then full":               {sequence{down, full}, "full"},
		"full, down, and back":          {sequence{full, down, query}, "full"},
		"a query was slow":              {sequence{slow, query}, ""},
		"recovered":                     {sequence{full, stored}, ""},
		"bad studies between good ones": {sequence{bad, bad, stored, bad, bad}, ""},
		"only bad ones":                 {sequence{bad, bad, bad}, "bad"},
		"no upload can be repeated":     {sequence{late, late, late}, "late"},
	} {
		var h archiveHealth
		for _, step := range c.sequence {
			step(&h)
		}
		if got := h.statusLocked().Cause; got != c.cause {
			t.Errorf("%s: got %q, want %q", name, got, c.cause)
		}
	}
}

func TestHealth_UploadFailureNeedsAnUpload(t *testing.T) {
	const advice = "free up space in the archive"
	var h archiveHealth
	h.recordFailure(archiveProblem("full", advice), true)
	if s := h.statusLocked(); !s.NeedsUpload || s.Hint != advice || s.Advice != advice || s.Reason != "" {
		t.Errorf("%+v", s)
	}
}

func TestHealth_AQueryClearsFailedUploadsOnlyOnce(t *testing.T) {
	tracker := NewTracker()
	failsAfterQuery := func() bool {
		tracker.RecordFailure(Failure{Operation: dicomweb.OpStore}, &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive})
		tracker.RecordResponse()
		tracker.RecordSuccess(false)
		return tracker.Record().Archive.Fails()
	}
	for range 2 {
		if failsAfterQuery() {
			t.Error("a query has not ended an ordinary outage")
		}
		for range 2 {
			if !failsAfterQuery() {
				t.Error("queries hide that every upload fails")
			}
		}
		tracker.RecordResponse()
		tracker.RecordSuccess(true)
	}
}
