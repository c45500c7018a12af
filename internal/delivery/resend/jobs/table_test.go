package jobs

import (
	"slices"
	"testing"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/domain/orthanc"
)

// The engine sends no image that an active job has. A missing entry repeats the image, and a stale one
// holds it back for ever.
func TestTable_KnowsWhichJobsSendAnImage(t *testing.T) {
	type senders struct {
		count    int
		isActive bool
	}
	find := func(h *history) senders {
		return senders{len(h.jobs.SendingLocked(pacs.Hash, image.ID)), h.jobs.HasActiveJobLocked(pacs.Hash, image.ID)}
	}
	checkEach(t, find, map[string]senders{
		"Pending ! Running !":        {1, true},
		"Paused !":                   {1, false},
		"resent":                     {1, true},
		"Pending ! resent":           {1, true},
		"Failure ! resent":           {1, true},
		"Failure ! settle":           {},
		"Failure ! Pending ! settle": {1, true},
	})
}

func TestTable_StoresTheImagesOfAJobForTheNextProcess(t *testing.T) {
	type record struct {
		images   int
		isResend bool
	}
	restore := func(h *history) record {
		j := h.restart().FirstEnded()
		return record{len(j.Instances()), j.IsResend()}
	}
	checkEach(t, restore, map[string]record{
		"hidden Running ! shown Running !": {1, false},
		"Failure ! settle Pending !":       {1, false},
		"resent":                           {1, true},
	})
}

func TestTable_LinksASubmissionToItsJobAndItsDestination(t *testing.T) {
	moved := archives.NewDestination(pacs.Server, "https://moved.example")
	for _, events := range []string{"", "Pending !", "Failure !"} {
		playUnpolled(t, events, func(t *testing.T, h *history) {
			h.jobs.AttachOrderLocked(&h.submission, "order", "job", moved, []string{image.ID})
			j := h.submission.Job()
			if j.Submission() != &h.submission || j.Work() != "order" || !slices.Equal(j.Studies(), []string{"a"}) {
				t.Errorf("after %q, the job is %+v", events, j)
			}
			if h.job().To() != moved || h.jobs.HasActiveJobLocked(pacs.Hash, image.ID) {
				t.Errorf("after %q, the job counts for the server's earlier Url", events)
			}
		})
	}
}

func TestTable_SettlesEachJobOnceIfAStopChangesTheOrder(t *testing.T) {
	playUnpolled(t, "Failure !", func(t *testing.T, h *history) {
		h.addOtherJobs(2, orthanc.JobFailed)
		beingSettled := h.jobs.FirstEnded()
		h.jobs.SettleFirstLocked(func(j *Job) bool { return j.ID() == "otherFailure1" })
		h.jobs.DequeueEnded(beingSettled, true)
		var order []string
		for range h.jobs.EndedCount() {
			j := h.jobs.FirstEnded()
			order = append(order, j.ID())
			h.jobs.DequeueEnded(j, false)
		}
		if want := []string{"otherFailure1", "otherFailure0", "job"}; !slices.Equal(order, want) {
			t.Errorf("the order is %v, want %v", order, want)
		}
	})
}

// provesLaterJob reports whether the last upload would count for a job that succeeds now.
func (h *history) provesLaterJob() bool {
	later := proof.Job{To: pacs, Instances: []string{image.ID}, Succeeded: true, HasRun: true, EndedAt: h.upload.EndedAt()}
	evidence := h.uploads.Gather(later, nil, false, nil)
	return evidence.IsDelivered(image.ID)
}

func TestTable_ForgetsAnUploadWhenNoJobCanNeedIt(t *testing.T) {
	checkEach(t, (*history).provesLaterJob, map[string]bool{
		"upload Success ! matched settle":                    false,
		"dicomweb1.7 hidden upload Success ! matched settle": false,
		"hidden upload Success ! matched settle":             true, // The match was a guess.
		"upload Failure ! matched settle":                    true, // A user can resubmit the job.
		"upload Failure ! matched settle Pending ! 1h prune": true,
		"upload Pending ! 1h prune":                          false,
	})
}

func TestTable_ForgetsOldJobsExceptDuringAStop(t *testing.T) {
	type kept struct{ job, upload bool }
	overflow := func(h *history) kept {
		h.addOtherJobs(maxRecentJobs, orthanc.JobSucceeded)
		return kept{h.job().ID() != "", h.provesLaterJob()}
	}
	checkEach(t, overflow, map[string]kept{
		"upload Failure ! matched settle":           {},
		"upload Failure ! matched settle Pending !": {job: true, upload: true},
		"hidden upload Success ! matched settle":    {upload: true},
		"upload Failure ! matched settle beginStop": {job: true, upload: true},
	})
}

func TestTable_KnowsWhetherAnotherJobMayHaveMadeAnUpload(t *testing.T) {
	hasSimultaneousJob := func(h *history) bool {
		h.addOtherJobs(1, orthanc.JobFailed)
		return h.jobs.HasSimultaneousJobLocked(h.jobs.RecentLocked("otherFailure0"))
	}
	checkEach(t, hasSimultaneousJob, map[string]bool{
		"Running !":    true,
		"Success ! 1s": true,
		"Success ! 3s": false,
		"Failure !":    false,
	})
}
