package jobs

import (
	"testing"

	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/proof"
)

// Package proof decides from these facts whether an upload has delivered the job's images.
func TestJob_DescribesItselfToPackageProof(t *testing.T) {
	type facts struct{ hasRun, succeeded, failed, mayHaveFailed, isOwn bool }
	describe := func(h *history) facts {
		f := h.job().Facts()
		return facts{f.HasRun, f.Succeeded, f.Failed, f.MayHaveFailed, f.IsOwn}
	}
	checkEach(t, describe, map[string]facts{
		"Pending !":                  {},
		"Running !":                  {hasRun: true},
		"Success !":                  {hasRun: true, succeeded: true},
		"Failure !":                  {hasRun: true, failed: true},
		"Pending ! forgotten ! 2s !": {mayHaveFailed: true},
		"Paused ! forgotten ! 2s !":  {hasRun: true},
		"Pending ! cancel stop":      {},
		"resent":                     {isOwn: true},
		"forwarded":                  {isOwn: true},
	})
}

func TestJob_CountsAsCancelledWithoutARequest(t *testing.T) {
	checkEach(t, func(h *history) bool { return h.job().IsBeingCancelled() }, map[string]bool{
		"cancelled !": true,
		"Failure !":   false,
	})
}

func TestJob_KeepsWhatOtherJobsHaveDeliveredWhenItIsResubmitted(t *testing.T) {
	playUnpolled(t, "Running !", func(t *testing.T, h *history) {
		arrival := proof.Arrival{Instance: image.ID}
		h.jobs.OpenLocked("job").AddProof(arrival)
		h.apply("Failure ! settle Pending !")
		if !h.job().Facts().Proofs[arrival] {
			t.Error("the image would be sent again")
		}
	})
}

// A second hold would withhold images that an operator has released since the first.
func TestJob_HoldsTheRestOfItsStudyOnce(t *testing.T) {
	var j Job
	if first, second := j.MarkRestHeld(), j.MarkRestHeld(); !first || second {
		t.Errorf("the first hold is new: %v; the second: %v", first, second)
	}
}

func TestSubmission_HasItsUploadsToItself(t *testing.T) {
	playUnpolled(t, "resent uploadBegins", func(t *testing.T, h *history) {
		h.submission.NoteUpload(h.upload, true)
		h.submission.NoteUpload(h.upload, false)
		usersJob := proof.Job{To: pacs, Instances: []string{image.ID}}
		if !h.job().Facts().MayHaveMade(h.upload) || usersJob.MayHaveMade(h.upload) {
			t.Error("the upload counts for the wrong job")
		}
		if !h.submission.WasRefused() {
			t.Error("the second upload hides that the first was withheld")
		}
	})
}

// A drop or a cancel of one study must not withhold another, or the same one for another archive.
func TestSubmission_IsOfOneStudyAndOneDestination(t *testing.T) {
	submission := NewSubmission(pacs.Hash, "a", 0)
	for study, want := range map[progress.Study]bool{
		{ID: "a", Destination: pacs.Hash}: true,
		{ID: "b", Destination: pacs.Hash}: false,
		{ID: "a", Destination: "other"}:   false,
	} {
		if got := submission.IsOf(study); got != want {
			t.Errorf("%+v: got %v, want %v", study, got, want)
		}
	}
}
