package jobs

import (
	"testing"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/domain/orthanc"
)

func TestTracker_HowAJobEnds(t *testing.T) {
	for _, c := range []struct {
		name, events string
		want         End
	}{
		{"a success", "Pending Running Success !", EndSucceeded},
		{"a failure", "Running Failure !", EndFailed},
		{"a failure whose event is withheld", "Running Failure 59s", NotEnded},
		{"a failure whose event never comes", "Running Failure 61s", EndFailed},
		{"a job that has just disappeared", "Pending forgotten 1s", NotEnded},
		{"a job without a result", "Pending forgotten 2s", EndVanished},
		{"a late event", "Running Failure forgotten !", EndFailed},
		{"a cancel in the queue", "Pending cancel forgotten", EndCancelled},
		{"a cancel that Orthanc has denied", "Pending cancel 3s forgotten 2s", EndVanished},
		{"a stop", "Running stop", EndInterrupted},
		{"a stop during a pause", "Paused stop", EndPaused},
		{"a stop during a cancel", "Pending cancel stop", EndVanished},
		{"a stop cancels a queued job", "Pending cancelQueue cancelled", EndInterrupted},
		{"a user has cancelled it first", "Pending cancel cancelQueue cancelled", EndCancelled},
		{"the job has started before the stop's cancel", "Pending cancelQueue Running", NotEnded},
		{"and then succeeds", "Pending cancelQueue Running Success", EndSucceeded},
		{"a user cancels a running job during a stop", "Running cancelQueue cancelled", EndCancelled},
		{"a stop pushes a job out of the history", "Pending cancelQueue forgotten", EndInterrupted},
		{"a success that is reported after the job has vanished", "Running Success forgotten 2s !", EndSucceeded},
		{"a failure that is reported after the job has vanished", "Running Failure forgotten 2s !", EndFailed},
		{"a vanished job is not followed again without a result", "Pending forgotten 2s settle 2s 2s", NotEnded},
		{"a late event does not repeat a settled failure", "Running Failure 61s settle forgotten !", NotEnded},
		{"nor a settled success", "Running Success 61s settle !", NotEnded},
		{"a success whose event is still to come", "Running Success 59s", NotEnded},
		{"a cancelled job that is resubmitted", "Pending cancelled settle 1s Running Failure !", EndFailed},
		{"a job that a stop has ended is not followed again", "Running stop settle stop", NotEnded},
		{"a job to another server", "elsewhere Running Failure !", NotEnded},
		{"a job that turns out to be one", "hidden Pending elsewhere Running stop", NotEnded},
		{"a job whose server is no longer configured", "Running elsewhere Failure !", EndFailed},
		{"a job that cannot be read has not vanished", "Running broken 1m", NotEnded},
		{"a settled job is not followed again", "Running Failure ! settle 2m", NotEnded},
		{"unless it has been resubmitted", "Running Failure ! settle 1s Failure !", EndFailed},
	} {
		play(t, c.events, func(t *testing.T, h *history) {
			if got := lastEnd(h.jobs); got != c.want {
				t.Errorf("%s: the end is %v, want %v", c.name, got, c.want)
			}
		})
	}
}

func TestTracker_NoticesChangesByItself(t *testing.T) {
	checkEndings(t, []ending{
		{"events are handled before Orthanc forgets the job", "track Pending event Failure forgotten event", EndFailed},
		{"a success despite a request to cancel", "track Running event cancelRequest Success forgotten event", EndSucceeded},
		{"a failure without an event", "track Running event Failure 61s", EndFailed},
		{"a cancel behind other jobs", "track othersQueued Pending event cancelled 500ms", EndCancelled},
		{"the same in a queue that takes several sweeps", "track othersQueued Pending event slow cancelled 4s", EndCancelled},
		{"a resubmission, which Orthanc applies after the request", "track Failure event settle request Pending 500ms stop", EndInterrupted},
		{"content that appears with the upload", "dicomweb1.20 track hidden Running event shown Running uploadBegins Failure forgotten event", EndFailed},
		{"the same for a job that overtakes a resend", "dicomweb1.20 track resendQueued hidden Pending event shown Running uploadBegins Failure forgotten event", EndFailed},
		{"content that appears before the sweep comes", "dicomweb1.20 track othersPaused hidden Pending event slow shown Running 600ms Failure forgotten event 100ms", EndFailed},
	})
}

// An operator's resend would otherwise miss the images of a job whose event is late.
func TestPollRunningJobs_FindsFailuresBeforeTheirEvents(t *testing.T) {
	checkEach(t, func(h *history) int { return len(h.jobs.BeingReadLocked()) }, map[string]int{
		"Running ! pollRunning":                      0,
		"Running ! Failure pollRunning":              1,
		"Pending ! Failure pollRunning":              1,
		"othersPaused Pending ! Failure pollRunning": 1,
	})
}

// The images of an interrupted job are sent again. Those of a paused or vanished job are held, and
// those of a cancelled job are dropped.
func TestTracker_WhatTheNextProcessMakesOfAJobAfterACrash(t *testing.T) {
	for events, want := range map[string]End{
		"Pending":                          EndInterrupted,
		"Pending Paused":                   EndPaused,
		"Paused Pending":                   EndInterrupted,
		"Pending cancel":                   EndVanished,
		"Pending cancel 3s":                EndInterrupted,
		"Pending cancelled":                EndCancelled,
		"Pending forgotten":                EndVanished,
		"Pending Running forgotten":        EndInterrupted,
		"Running Failure !":                EndInterrupted,
		"Running Failure ! settle":         NotEnded,
		"Running Success ! settle":         NotEnded,
		"Running Failure ! Pending settle": EndInterrupted,
		"Pending resent":                   EndInterrupted,
		"hidden Pending":                   EndInterrupted,
		"hidden Pending elsewhere Running": NotEnded,
		"dicomweb1.7 hidden Pending":       NotEnded, // Its images will never be known.
		"Pending forwarded":                NotEnded, // Package forward repeats the order itself.
	} {
		play(t, events, func(t *testing.T, h *history) {
			if got := lastEnd(h.restart()); got != want {
				t.Errorf("after %q, the end is %v, want %v", events, got, want)
			}
		})
	}
}

// An operator's resend waits for such a job. It would otherwise report success without its images.
func TestTable_KnowsWhichJobsWillAddImagesToTheBacklog(t *testing.T) {
	for events, want := range map[string]int{
		"Running":                      0,
		"Running Failure":              1,
		"Running Failure !":            1,
		"Pending forgotten 2s":         1,
		"Running Failure ! settle":     0,
		"Running Success !":            0,
		"Pending cancelled":            0,
		"Running resent Failure !":     0,
		"dicomweb1.7 hidden Failure !": 0,
	} {
		play(t, events, func(t *testing.T, h *history) {
			if got := len(h.jobs.BeingReadLocked()); got != want {
				t.Errorf("after %q, %d jobs are being read, want %d", events, got, want)
			}
		})
	}
}

// Without its upload, a job cannot prove its delivery, and its images would be sent again.
func TestTable_KeepsTheUploadOfAJobUntilItIsSettled(t *testing.T) {
	for _, events := range []string{
		"Running upload 1h prune Success !",
		"Running upload Paused 1h prune Running Success !",
		"Running upload Paused Pending 1h prune Running Success !",
		"Running Paused 1s Running upload 1s Paused 1h prune Running Success !",
		"Running upload Success ! 1h prune",
	} {
		play(t, events, func(t *testing.T, h *history) {
			if evidence := h.uploads.Gather(*h.jobs.FirstEnded().Facts(), nil, false, nil); !evidence.IsDelivered("a.1") {
				t.Errorf("after %q, the image does not count as delivered", events)
			}
		})
	}
}

func TestTable_HowTheJobOfAnEarlierProcessEnds(t *testing.T) {
	for record, want := range map[string]End{
		`{"started": true}`:                         EndInterrupted,
		`{"paused": true}`:                          EndPaused,
		`{"cancelled": true}`:                       EndCancelled,
		`{"cancel_requested": true}`:                EndVanished,
		`{"missing_since": "2026-01-01T00:00:00Z"}`: EndVanished,
		`damaged`: NotEnded,
	} {
		table := newTracker(nil).jobs
		isRead := table.RestoreLocked([]string{journal.JobRecord, "job"}, []byte(record))
		if isRead != (want != NotEnded) || isRead && (table.FirstEnded().End() != want || !table.FirstEnded().IsRestored()) {
			t.Errorf("%s: read %v, with the jobs %+v", record, isRead, table.ended)
		}
	}
}

func TestTable_RestoresNoJobFromAnotherKey(t *testing.T) {
	for _, key := range [][]string{{journal.JobRecord}, {journal.JobRecord, "job", "more"}, {"other", "job"}} {
		if newTracker(nil).jobs.RestoreLocked(key, []byte(`{}`)) {
			t.Errorf("%q was read as a job", key)
		}
	}
}

// zipJobs describes each job as one that creates a ZIP file, and counts the requests.
type zipJobs struct {
	orthanc.API
	reads int
}

func (z *zipJobs) Do(orthanc.Request) (orthanc.Response, error) {
	z.reads++
	return orthanc.Response{Body: []byte(`{"Type": "Archive", "State": "Running"}`)}, nil
}

func TestTracker_ReadsAJobOfAnotherTypeOnce(t *testing.T) {
	api := &zipJobs{}
	tracker := newTracker(api)
	for _, state := range []orthanc.JobState{orthanc.JobPending, orthanc.JobSucceeded} {
		tracker.HandleChange("zip", state)
		tracker.handleEvents(t.Context())
	}
	tracker.HandleChange("short", orthanc.JobPending)
	tracker.HandleChange("short", orthanc.JobSucceeded)
	tracker.handleEvents(t.Context())
	if ids := tracker.jobs.openIDs(); len(ids) > 0 {
		t.Errorf("the tracker follows %v", ids)
	}
	if api.reads != 2 || len(tracker.otherJobs) > 0 {
		t.Errorf("%d reads for two jobs, and %d jobs are remembered", api.reads, len(tracker.otherJobs))
	}
}
