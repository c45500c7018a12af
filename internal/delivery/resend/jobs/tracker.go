package jobs

import (
	"context"
	"sync"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// Orthanc sends an event when a job is submitted, succeeds or fails. It sends none when a job
// starts, is paused or resubmitted, or is cancelled in the queue, so the tracker also polls.
const (
	pollInterval = 500 * time.Millisecond
	// sweepBudget and sweepLimit bound one round of polling. A long queue takes several rounds.
	sweepBudget = 25 * time.Millisecond
	sweepLimit  = 1000
	// endEventTimeout is how long the tracker waits for the event of a job that polling has found
	// to be over. The wait matters because the plugin withholds the failure event of a job that it
	// is about to resubmit.
	endEventTimeout = time.Minute
	// vanishedAfter is how long the tracker waits for the event of a job that Orthanc has forgotten.
	vanishedAfter = 2 * time.Second
	// maxQueuedEvents bounds the events that wait for the tracker to about 60 MB.
	maxQueuedEvents = 1 << 20
	// maxOtherJobs bounds Tracker.otherJobs, which keeps a job that is cancelled in the queue.
	maxOtherJobs = 10_000
)

// activityTrackJobs names the tracker's work in a Fault.
const activityTrackJobs = "follow Orthanc's jobs"

// jobEvent is a reason to read a job. State is empty unless Orthanc has reported it.
type jobEvent struct {
	id     string
	state  orthanc.JobState
	cancel bool // A user has asked to cancel the job.
}

// Tracker reads Orthanc's jobs and keeps the Table up to date. It has its own goroutine,
// because Orthanc forgets a job soon after it ends.
type Tracker struct {
	rt      *runloop.Runtime
	servers *archives.Registry
	jobs    *Table
	uploads *proof.Log

	wake           chan struct{}
	searchNow      chan struct{} // It makes the tracker search for jobs.
	uploadBegan    chan struct{} // It makes the tracker read the job of a new upload.
	handlingEvents sync.Mutex    // It keeps the events in order.

	events           []jobEvent
	lastEventAt      time.Time
	discovery        discovery
	undecidedCancels map[*Job]bool   // Orthanc may or may not have accepted a request to cancel these jobs.
	otherJobs        map[string]bool // These jobs are no STOW jobs, so the events of their ends need no read.
}

// NewTracker returns a tracker that does nothing before TrackJobs.
func NewTracker(rt *runloop.Runtime, servers *archives.Registry, jobs *Table, uploads *proof.Log) *Tracker {
	return &Tracker{
		rt:          rt,
		servers:     servers,
		jobs:        jobs,
		uploads:     uploads,
		wake:        make(chan struct{}, 1),
		searchNow:   make(chan struct{}, 1),
		uploadBegan: make(chan struct{}, 1),
		discovery:   discovery{nextSearch: make(chan struct{})},

		undecidedCancels: map[*Job]bool{},
		otherJobs:        map[string]bool{},
	}
}

// HandleChange takes Orthanc's report that a job was submitted or has ended. It does not block.
func (t *Tracker) HandleChange(id string, state orthanc.JobState) {
	t.queueEvent(jobEvent{id: id, state: state})
}

// HandleRequest takes the notice that Orthanc has received a request to change a job.
func (t *Tracker) HandleRequest(id string, cancel bool) {
	if cancel {
		t.storeCancelRequest(id)
	}
	t.queueEvent(jobEvent{id: id, cancel: cancel})
}

func (t *Tracker) queueEvent(event jobEvent) {
	t.rt.Lock()
	defer t.rt.Unlock()
	if event.state != "" {
		t.lastEventAt = time.Now()
	}
	if t.takeOtherJobLocked(event.id) {
		return
	}
	if len(t.events) < maxQueuedEvents { // Polling finds the result of a job whose event is dropped.
		t.events = append(t.events, event)
	}
	taskgroup.Notify(t.wake)
}

// takeOtherJobLocked reports whether a job is known to be no STOW job, and forgets it.
func (t *Tracker) takeOtherJobLocked(id string) bool {
	defer delete(t.otherJobs, id)
	return t.otherJobs[id]
}

// TrackJobs follows Orthanc's jobs until ctx ends.
func (t *Tracker) TrackJobs(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	var requested []string
	examined := map[string]bool{}
	round := func() error {
		requested = append(requested, t.handleEvents(ctx)...)
		select {
		case <-ctx.Done():
		case <-t.wake:
		case <-t.uploadBegan:
			t.pollStartedJobs(ctx)
		case <-t.searchNow:
			t.searchForJobs(ctx, examined)
		case <-ticker.C:
			t.searchForJobs(ctx, examined)
			for _, id := range requested {
				t.RefreshJob(id, "")
			}
			requested = nil
			t.pollStartedJobs(ctx)
			t.sweepQueue(ctx)
		}
		return nil
	}
	for ctx.Err() == nil {
		if t.rt.RunActivity(activityTrackJobs, round) != nil {
			taskgroup.Sleep(ctx, pollInterval)
		}
	}
}

// handleEvents empties the queue of events. It returns the jobs that are about to change.
func (t *Tracker) handleEvents(ctx context.Context) (requested []string) {
	t.handlingEvents.Lock()
	defer t.handlingEvents.Unlock()
	t.rt.Lock()
	events := t.events
	t.events = nil
	t.rt.Unlock()
	for _, event := range events {
		if ctx.Err() != nil {
			break
		}
		// A short job can end before its first event is handled.
		if t.rt.WithLockValue(func() bool { return t.takeOtherJobLocked(event.id) }) {
			continue
		}
		t.RefreshJob(event.id, event.state)
		if event.cancel {
			t.rt.WithLock(func() { t.noteCancelRequestLocked(event.id) })
		}
		if event.state == "" {
			requested = append(requested, event.id)
		}
	}
	return requested
}

// pollStartedJobs reads the jobs that may have started since they were last read. The search ends at the
// first job that is still queued, because reading a long queue for each upload would cost too much. Orthanc
// does not start the jobs of one priority in order, so a later job may be running too. Such a job is left to
// its event and to sweepQueue, as are the engine's own jobs. If both are late, the job ends unidentified.
func (t *Tracker) pollStartedJobs(ctx context.Context) {
	const maxPolled = 256 // This is far above any sensible ConcurrentJobs.
	var ids []string
	t.rt.Lock()
	for j := range t.jobs.AllOpenLocked() {
		if len(ids) == maxPolled {
			break
		}
		awaitsContent := !j.IsIdentified() && t.rt.CapabilitiesLocked().TracksFailedJobs
		if !j.details.Paused && !j.IsOwn() && (!j.details.Started || awaitsContent) {
			ids = append(ids, j.id)
		}
	}
	t.rt.Unlock()
	for _, id := range ids {
		if ctx.Err() != nil || t.RefreshJob(id, "") == orthanc.JobPending {
			return
		}
	}
}

// PollRunningJobs reads the jobs that may have ended before their events have arrived.
func (t *Tracker) PollRunningJobs(ctx context.Context) {
	var ids []string
	t.rt.WithLock(func() {
		for j := range t.jobs.AllOpenLocked() {
			if j.details.Started && !j.details.Resend {
				ids = append(ids, j.id)
			}
		}
	})
	for _, id := range ids {
		if ctx.Err() == nil {
			t.RefreshJob(id, "")
		}
	}
	t.pollStartedJobs(ctx)
}

// sweepQueue reads the next open jobs in turn.
func (t *Tracker) sweepQueue(ctx context.Context) {
	deadline := time.Now().Add(sweepBudget)
	for count := 0; count < sweepLimit && ctx.Err() == nil && time.Now().Before(deadline); count++ {
		id, found := t.jobs.nextInSweep(count == 0)
		if !found {
			return
		}
		t.RefreshJob(id, "")
	}
}

// RefreshJob reads a job from Orthanc, and starts, updates or ends its tracking. If an event has caused
// the check, reported is the state in that event. The result is the job's current state, or "" if
// Orthanc did not return one.
func (t *Tracker) RefreshJob(id string, reported orthanc.JobState) (state orthanc.JobState) {
	_ = t.rt.RunActivity(activityTrackJobs, func() error { // A panic has been logged, and polling tries again.
		state = t.readJob(id, reported)
		return nil
	})
	return state
}

func (t *Tracker) readJob(id string, reported orthanc.JobState) orthanc.JobState {
	status, err := t.rt.Client.Job(id)
	if err != nil {
		return "" // Polling tries again.
	}
	t.rt.Lock()
	defer t.rt.Unlock()
	if status == nil {
		t.handleForgottenJobLocked(id, reported)
		return ""
	}
	if reported == orthanc.JobPending && status.Type != orthanc.StowJobType {
		if len(t.otherJobs) == maxOtherJobs {
			clear(t.otherJobs)
		}
		t.otherJobs[id] = true
	}
	if j := t.findOrFollowJobLocked(id, status); j != nil {
		t.updateJobLocked(j, status, reported)
	}
	return status.State
}

// findOrFollowJobLocked returns the open job that a status belongs to, and starts to follow a job that is
// new or was resubmitted. It returns nil if the job is of no interest.
func (t *Tracker) findOrFollowJobLocked(id string, status *orthanc.Job) *Job {
	j, earlier := t.jobs.OpenLocked(id), t.jobs.RecentLocked(id)
	submittedAt := orthanc.ParseTime(status.CreationTime)
	to, isOurs := t.servers.DestinationAt(status.Content.Server, submittedAt)
	switch {
	case status.Type != orthanc.StowJobType:
		return nil
	case j == nil && earlier != nil && !earlier.wasResubmitted(status):
		return nil
	case j == nil && earlier != nil:
		j = t.followAgainLocked(earlier)
	case status.Content.Server != "" && !isOurs && (j == nil || !j.IsIdentified()):
		if j != nil {
			t.jobs.discardLocked(j)
		}
		return nil
	case j == nil:
		j = &Job{id: id, details: jobDetails{SubmittedAt: submittedAt}}
		t.jobs.registerLocked(j)
	}
	if isOurs && !j.IsIdentified() {
		t.jobs.identifyLocked(j, to, status.Content.Resources.Instances, status.Content.Resources.Studies)
	}
	return j
}

// wasResubmitted reports whether a status is newer than the end of the job.
func (j *Job) wasResubmitted(status *orthanc.Job) bool {
	if j.end != EndFailed && j.end != EndCancelled {
		return false
	}
	return !status.HasEnded() || !orthanc.ParseTime(status.CompletionTime).Equal(j.endedAt)
}

func (t *Tracker) followAgainLocked(earlier *Job) *Job {
	j := &Job{id: earlier.id, uploads: earlier.uploads, proofs: earlier.proofs, details: jobDetails{
		To: earlier.details.To, Instances: earlier.details.Instances, Studies: earlier.details.Studies, SubmittedAt: earlier.details.SubmittedAt,
	}}
	t.jobs.registerLocked(j)
	return j
}

func (t *Tracker) updateJobLocked(j *Job, status *orthanc.Job, reported orthanc.JobState) {
	completedAt := orthanc.ParseTime(status.CompletionTime)
	resultIsDue := reported == orthanc.JobSucceeded || reported == orthanc.JobFailed || t.rt.IsStoppingLocked() || time.Since(completedAt) > endEventTimeout
	switch {
	case status.IsCancelled() && j.cancelledByStop:
		t.jobs.endLocked(j, EndInterrupted, completedAt)
	case status.IsCancelled():
		t.jobs.endLocked(j, EndCancelled, completedAt)
	case status.State == orthanc.JobSucceeded && resultIsDue:
		t.jobs.endLocked(j, EndSucceeded, completedAt)
	case status.State == orthanc.JobFailed && resultIsDue:
		t.jobs.endLocked(j, EndFailed, completedAt)
	default:
		t.jobs.SetFailingLocked(j, status.State == orthanc.JobFailed) // Its event is still to come.
		paused := status.State == orthanc.JobPaused
		started := status.State != orthanc.JobPending && !paused
		cancelRequested := j.details.CancelRequested && (started || time.Since(j.cancelRequestedAt) < cancelTimeout)
		if paused != j.details.Paused || started != j.details.Started || cancelRequested != j.details.CancelRequested {
			if paused && !j.details.Paused {
				j.pausedAt = time.Now()
			}
			j.details.Paused = paused
			j.details.Started = started
			j.details.CancelRequested = cancelRequested
			j.cancelAccepted = j.cancelAccepted && cancelRequested
			t.jobs.saveLocked(j)
		}
		t.watchCancelLocked(j)
	}
}

// handleForgottenJobLocked deals with a job that has dropped out of Orthanc's history. Orthanc
// reports the end of every job except one that is cancelled in the queue. Its events can be late,
// though, so without further proof of a cancel the instances are held instead of dropped.
func (t *Tracker) handleForgottenJobLocked(id string, reported orthanc.JobState) {
	j, now := t.jobs.OpenLocked(id), time.Now()
	hasResult := reported == orthanc.JobSucceeded || reported == orthanc.JobFailed
	if earlier := t.jobs.RecentLocked(id); j == nil && earlier != nil && earlier.end == EndVanished && hasResult {
		j = t.followAgainLocked(earlier)
	}
	switch {
	case j == nil:
	case reported == orthanc.JobSucceeded:
		t.jobs.endLocked(j, EndSucceeded, now)
	case j.details.CancelRequested:
		t.jobs.endLocked(j, EndCancelled, now)
	case reported == orthanc.JobFailed:
		t.jobs.endLocked(j, EndFailed, now)
	case t.rt.IsStoppingLocked():
		t.jobs.endLocked(j, j.endAtStop(), now)
	case j.details.MissingSince.IsZero():
		j.details.MissingSince = now
		t.jobs.saveLocked(j)
	case now.Sub(j.details.MissingSince) >= vanishedAfter:
		t.jobs.endLocked(j, EndVanished, now)
	}
}
