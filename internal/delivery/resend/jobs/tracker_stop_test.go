package jobs

import (
	"context"
	"testing"
	"time"
)

func TestStop_MissesNoJobAndRevivesNoCancelledOne(t *testing.T) {
	checkEndings(t, []ending{
		{"a new job whose event is not yet handled", "Pending event beginStop forgotten stop", EndInterrupted},
		{"a success whose event is not yet handled", "Running ! Success event forgotten beginStop stop", EndSucceeded},
		{"a job that was gone before the stop", "Pending ! forgotten beginStop stop", EndVanished},
		{"a job that disappears during the stop", "othersQueued Pending ! beginStop forgotten stop", EndInterrupted},
		{"the stop has gone on without the list", "Pending ! cancelQueue forgotten beginStop stop", EndInterrupted},
		{"the list cannot be read", "Pending ! broken beginStop stop", EndInterrupted},
		{"a job without an event", "beginStop Pending discover stop", EndInterrupted},
		{"a failure without an event", "beginStop Failure discover", EndFailed},
		{"a request says nothing about late events", "beginStop Failure 1s request discover", EndFailed},
	})
}

func TestBeginStop_StoresThatAJobWasGone(t *testing.T) {
	checkEach(t, func(h *history) End { return lastEnd(h.restart()) }, map[string]End{
		"Pending ! beginStop":           EndInterrupted,
		"Pending ! forgotten beginStop": EndVanished,
	})
}

// A failure from before the last event has been settled, so following it would send its images again.
func TestDiscoverJobs_FindsOnlyUnreportedJobs(t *testing.T) {
	discover := func(h *history) bool { return h.DiscoverJobs(h.t.Context(), map[string]bool{}) }
	checkEach(t, discover, map[string]bool{
		"Pending":                  true,
		"Pending !":                false,
		"Pending event 1s Failure": true,
		"Failure 1s event":         false,
	})
}

// Nothing would send the images of a cancelled job again if it belongs to a server without OAuth.
func TestPollOpenJobs_CancelsOnlyQueuedJobsToConfiguredServers(t *testing.T) {
	type result struct{ drainWaits, stopWaits, cancels bool }
	poll := func(h *history) (r result) {
		r.drainWaits = h.PollOpenJobs(h.t.Context(), false)
		if h.api.callsOf("/jobs/job/cancel") > 0 {
			h.t.Error("a job was cancelled while it could still be delivered")
		}
		r.stopWaits = h.PollOpenJobs(h.t.Context(), true)
		r.cancels = h.api.callsOf("/jobs/job/cancel") > 0
		return r
	}
	checkEach(t, poll, map[string]result{
		"Pending !":              {drainWaits: true, stopWaits: true, cancels: true},
		"Running ! othersPaused": {drainWaits: true, stopWaits: true},
		"hidden Pending !":       {drainWaits: true},
		"Paused !":               {},
		"Pending ! cancelled":    {},
	})
}

// Orthanc crashes if a job outlives its stop.
func TestTimeToEndJobs_GrowsWithTheQueueToCancel(t *testing.T) {
	checkEach(t, (*history).TimeToEndJobs, map[string]time.Duration{
		"othersQueued":              endJobsTimeout + 5*cancelTimePerJob,
		"dicomweb1.20 othersQueued": endJobsTimeout,
	})
}

// Orthanc can crash if it is called after its stop.
func TestTracker_ReadsNoJobAfterItsContextHasEnded(t *testing.T) {
	for _, events := range []string{"Pending event", "Pending !", "Running !"} {
		playUnpolled(t, events, func(t *testing.T, h *history) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			before := h.api.callsOf("/jobs/job")
			h.BeginStop(ctx)
			h.DiscoverJobs(ctx, map[string]bool{})
			h.PollOpenJobs(ctx, true)
			h.PollRunningJobs(ctx)
			h.sweepQueue(ctx)
			if reads := h.api.callsOf("/jobs/job") - before; reads > 0 {
				t.Errorf("after %q, the job was read %d times", events, reads)
			}
		})
	}
}
