package resend

import (
	"testing"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// zipJobs describes each job as one that creates a ZIP file, and counts the requests.
type zipJobs struct {
	orthanc.API
	reads int
}

func (z *zipJobs) Do(orthanc.Request) (orthanc.Response, error) {
	z.reads++
	return orthanc.Response{Body: encodeJSON(orthanc.Job{Type: "Archive", State: orthanc.JobRunning})}, nil
}

func TestTracker_ReadsAJobOfAnotherTypeOnce(t *testing.T) {
	api := &zipJobs{}
	e := New(Config{Orthanc: api})
	for _, state := range []orthanc.JobState{orthanc.JobPending, orthanc.JobSucceeded} {
		e.JobChanged("zip", state)
		e.tracker.handleEvents(t.Context())
	}
	e.JobChanged("short", orthanc.JobPending)
	e.JobChanged("short", orthanc.JobSucceeded)
	e.tracker.handleEvents(t.Context())
	if api.reads != 2 || len(e.tracker.otherJobs) > 0 {
		t.Errorf("%d reads for two jobs, and %d jobs are remembered", api.reads, len(e.tracker.otherJobs))
	}
}
