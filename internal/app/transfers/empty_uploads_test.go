package transfers

import (
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/problem"
)

func TestTracker_TellsWhetherEmptyUploadsRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker()
		fail := func(times int, cause string) {
			for range times {
				tracker.RecordFailure(Failure{Operation: dicomweb.OpStore}, &problem.Problem{Side: problem.SideCaller, Cause: cause})
			}
		}
		want := func(repeats bool, situation string) {
			t.Helper()
			if tracker.Record().Archive.GetsEmptyUploads != repeats {
				t.Errorf("%s: want %t", situation, repeats)
			}
		}
		fail(MaxFailures, "another cause")
		fail(minEmptyUploads-1, CauseEmptyUpload)
		want(false, "a few resubmitted jobs")
		fail(1, CauseEmptyUpload)
		tracker.RecordSuccess(true)
		want(true, "a script, although other uploads succeed")
		time.Sleep(emptyUploadPeriod)
		want(false, "the script has been removed")
	})
}
