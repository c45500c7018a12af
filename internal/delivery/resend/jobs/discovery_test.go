package jobs

import (
	"testing"
	"time"
)

// In these histories, the first event of the job arrives when Orthanc has already forgotten the job.
func TestSearch_FindsAJobWhoseEventsAreLate(t *testing.T) {
	const lateFailure = " Failure forgotten event 100ms"
	checkEndings(t, []ending{
		{"at the poll after an upload", "track Running uploadBegins 500ms" + lateFailure, EndFailed},
		{"at once after a failed upload", "track Running uploadFails" + lateFailure, EndFailed},
		{"before an upload to a failing archive", "track uploadFails 10s Running await" + lateFailure, EndFailed},
		{"also while the search pauses", "track slow uploadFails 30ms Running await" + lateFailure, EndFailed},
		{"a job that has ended between two uploads", "track uploadBegins 100ms Failure 100ms uploadBegins 300ms forgotten event", EndFailed},
		{"not a job that had ended before the upload", "track Failure 1s uploadBegins 2m", NotEnded},
	})
}

func TestAwaitDiscovery_DelaysAnUploadOnlyUntilTheNextSearch(t *testing.T) {
	wait := func(h *history) time.Duration {
		began := time.Now()
		h.AwaitDiscovery(pacs.Hash)
		return time.Since(began)
	}
	checkEach(t, wait, map[string]time.Duration{
		"track uploadFails":           0,
		"track slow uploadFails 25ms": (searchPauseFactor + 1) * sweepBudget,

		// No tracker runs in these histories, so an upload that waits does so until the timeout.
		"uploadFails 59s":         discoveryTimeout,
		"uploadFails 61s":         0,
		"uploadFails beginStop":   0,
		"dicomweb1.7 uploadFails": 0,
	})
}

func TestSearch_ReadsOnlyWhatCanBeNew(t *testing.T) {
	type reads struct{ list, job int }
	count := func(h *history) reads { return reads{h.api.callsOf("/jobs"), h.api.callsOf("/jobs/job")} }
	checkEach(t, count, map[string]reads{
		"track Success 5s":                              {},
		"dicomweb1.7 track Success uploadBegins 5s":     {},
		"track Success uploadBegins 5s uploadBegins 5s": {list: 2, job: 1},
		"track Running event uploadFails":               {list: 1, job: 1},
	})
}
