package transfers

import (
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/dicomweb"
)

// A routing rule with an unreachable archive fails thousands of times a second, and a hostile
// archive can send texts of any length.
func TestFailures_UseBoundedMemory(t *testing.T) {
	tracker, upload := NewTracker(), Failure{Server: "pacs", Operation: dicomweb.OpStore}
	p := &problem.Problem{
		Code: problem.CodeConnection, Message: strings.Repeat("é", 1<<20), Hints: []string{strings.Repeat("x", 1<<20)}, Result: "unreachable",
	}
	tracker.RecordFailure(upload, p)
	last, _ := tracker.Failures()
	for _, text := range []string{last[0].Cause, last[0].Advice, last[0].Detail} {
		if len(text) > maxTextBytes+3 || strings.ContainsRune(text, '\uFFFD') {
			t.Errorf("%d bytes kept", len(text))
		}
	}
	p = &problem.Problem{Code: problem.CodeConnection, Result: "unreachable"}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	const many = 10_000
	for range many {
		tracker.RecordFailure(upload, p)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / many; each > 2<<10 {
		t.Errorf("%d bytes for each", each)
	}
	if last, total := tracker.Failures(); len(last) != MaxFailures || cap(tracker.failureLog.failedUploads.entries) > 2*MaxFailures || total != many+1 {
		t.Errorf("%d kept of %d", len(last), total)
	}
}

func TestSetJob_KeepsAStudyThatOnlyTheProxyKnows(t *testing.T) {
	tracker := NewTracker()
	tracker.RecordFailure(Failure{Operation: dicomweb.OpStore, RequestID: "1", Study: "a"}, &problem.Problem{})
	tracker.SetJob([]string{"1"}, "7f2d", "")
	if last, _ := tracker.Failures(); last[0].Job != "7f2d" || last[0].Study != "a" {
		t.Errorf("the failure is %+v", last[0])
	}
}
