package jobs

import (
	"testing"

	"orthanc-oauth/internal/app/resend/progress"
)

func (h *history) dropStudy(study string) {
	h.jobs.RecordDropLocked(Drop{Study: progress.Study{Destination: pacs.Hash, ID: study}})
}

func TestDrop_AffectsOnlyAUsersJobThatWasSubmittedBeforeIt(t *testing.T) {
	isDropped := func(h *history) bool { return h.jobs.DroppedStudiesLocked(h.job())["a"] }
	checkEach(t, isDropped, map[string]bool{
		"Pending ! drop":                            true,
		"hidden Pending ! drop shown Running !":     true,
		"Running ! Failure ! drop":                  true,
		"Pending ! drop othersQueued dropOther":     true,
		"Running ! drop Failure ! dropOther":        true,
		"Pending ! dropOther":                       false,
		"othersQueued drop Pending !":               false,
		"Running ! drop Failure ! settle Pending !": false, // The user has resubmitted the job.
		"resent drop":                               false,
		"forwarded drop":                            false,
	})
}

func TestDrop_IsForgottenOnceTheEarlierJobsAreSettled(t *testing.T) {
	checkEach(t, func(h *history) int { return len(h.jobs.drops) }, map[string]int{
		"drop":                               0,
		"Running ! drop Failure ! dropOther": 2,
		"Running ! drop Failure ! settle othersQueued dropOther": 1,
	})
}
