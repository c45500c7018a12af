package jobs

import (
	"testing"
	"time"
)

// Acting on a denied request loses images, and ignoring an accepted one sends images against the user's will.
func TestCancel_IsActedOnOnlyIfOrthancHasAcceptedIt(t *testing.T) {
	type verdict struct{ isRequested, isCertain, endsUpload bool }
	var (
		denied    = verdict{}
		undecided = verdict{isRequested: true}
		accepted  = verdict{isRequested: true, isCertain: true, endsUpload: true}
	)
	judge := func(h *history) verdict {
		j := h.job()
		if j.IsCancelCertain(true) != j.IsCancelRequested() {
			h.t.Errorf("a stop would misjudge the job %+v", j.details)
		}
		return verdict{j.IsCancelRequested(), j.IsCancelCertain(false), h.wanted.Err() != nil}
	}
	const running, queued = "track Running event uploadBegins ", "track Pending event uploadBegins "
	checkEach(t, judge, map[string]verdict{
		running + "request 5s":                                        denied,
		running + "cancelRequest 1s":                                  undecided,
		running + "cancelRequest 5s":                                  accepted,
		running + "stepping cancelRequest 1900ms":                     undecided,
		running + "stepping cancelRequest 3s":                         denied,
		running + "stepping cancelRequest 1s halted 3s":               accepted,
		running + "stepping cancelRequest 3s halted cancelRequest 2s": accepted,
		running + "cancelRequest Failure 300ms":                       denied,
		running + "cancelRequest cancelled 300ms":                     accepted,
		running + "cancelRequest Paused 300ms":                        accepted,
		queued + "cancelRequest 1900ms":                               undecided,
		queued + "cancelRequest 3s":                                   denied,
		queued + "cancelRequest Running 3s":                           accepted,
		"track Running uploadBegins cancelRequest 2s":                 accepted,

		// An earlier request decides nothing about a later one, or about the resubmitted job.
		"track Running event cancelRequest 2s Paused 1s Running uploadBegins cancelRequest": undecided,
		running + "cancelRequest cancelled event Running request 3s":                        denied,
	})
}

func TestCancel_SurvivesACrashUnlessItWasDenied(t *testing.T) {
	checkEach(t, func(h *history) End { return lastEnd(h.restartWithoutFlush()) }, map[string]End{
		"Running ! cancelRequest": EndVanished,
	})
	checkEach(t, func(h *history) End { return lastEnd(h.restart()) }, map[string]End{
		"Running ! stepping cancelRequest 3s":  EndInterrupted,
		"Pending ! cancel forgotten beginStop": EndCancelled,
	})
}

func TestAwaitCancel_HoldsOnlyTheUploadOfThatJobUntilTheDecision(t *testing.T) {
	wait := func(h *history) time.Duration {
		began := time.Now()
		h.AwaitCancel(h.upload)
		return time.Since(began).Truncate(stepInterval)
	}
	checkEach(t, wait, map[string]time.Duration{
		"Running ! uploadBegins":                      0,
		"Running ! uploadBegins cancelRequest":        stepTimeout,
		"Running ! uploadBegins cancelRequest 2s !":   0,
		"Running ! resent uploadBegins cancelRequest": 0, // The upload lacks the header of the batch.
	})
}
