package transfers

import (
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
)

func TestTracker_TellsWhetherEmptyUploadsRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker()
		fail := func(times int, kind cause.Kind) {
			for range times {
				tracker.RecordFailure(Failure{Operation: dicomweb.OpStore}, &problem.Problem{Side: problem.SideCaller, CauseKind: kind})
			}
		}
		want := func(repeats bool, situation string) {
			t.Helper()
			if tracker.Record().Archive.GetsEmptyUploads != repeats {
				t.Errorf("%s: want %t", situation, repeats)
			}
		}
		fail(MaxFailures, cause.TimeLimit)
		fail(minEmptyUploads-1, cause.EmptyUpload)
		want(false, "a few resubmitted jobs")
		fail(1, cause.EmptyUpload)
		tracker.RecordSuccess(true)
		want(true, "a script, although other uploads succeed")
		time.Sleep(emptyUploadPeriod)
		want(false, "the script has been removed")
	})
}
