package resend

import (
	"context"
	"sync"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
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
	// maxOtherJobs bounds jobTracker.otherJobs, which keeps a job that is cancelled in the queue.
	maxOtherJobs = 10_000
)

const activityTrackJobs = "follow Orthanc's jobs"

// jobEvent is a reason to read a job. State is empty unless Orthanc has reported it.
type jobEvent struct {
	id     string
	state  orthanc.JobState
	cancel bool // A user has asked to cancel the job.
}

// jobTracker reads Orthanc's jobs and keeps the jobTable up to date. It has its own goroutine,
// because Orthanc forgets a job soon after it ends.
type jobTracker struct {
	*state
	jobs    *jobTable
	uploads *uploadLog

	wake           chan struct{}
	searchNow      chan struct{} // It makes the tracker search for jobs.
	uploadBegan    chan struct{} // It makes the tracker read the job of a new upload.
	handlingEvents sync.Mutex    // It keeps the events in order.

	events           []jobEvent
	lastEventAt      time.Time
	discovery        discovery
	undecidedCancels map[*job]bool   // Orthanc may or may not have accepted a request to cancel these jobs.
	otherJobs        map[string]bool // These jobs are no STOW jobs, so the events of their ends need no read.
}

func newJobTracker(s *state, jobs *jobTable, uploads *uploadLog) *jobTracker {
	return &jobTracker{
		state:       s,
		jobs:        jobs,
		uploads:     uploads,
		wake:        make(chan struct{}, 1),
		searchNow:   make(chan struct{}, 1),
		uploadBegan: make(chan struct{}, 1),
		discovery:   discovery{nextSearch: make(chan struct{})},

		undecidedCancels: map[*job]bool{},
		otherJobs:        map[string]bool{},
	}
}

// handleRequest implements Engine.JobRequested.
func (t *jobTracker) handleRequest(id string, cancel bool) {
	if cancel {
		t.storeCancelRequest(id)
	}
	t.queueEvent(jobEvent{id: id, cancel: cancel})
}

func (t *jobTracker) queueEvent(event jobEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if event.state != "" {
		t.lastEventAt = time.Now()
	}
	if t.takeOtherJobLocked(event.id) {
		return
	}
	if len(t.events) < maxQueuedEvents { // Polling finds the result of a job whose event is dropped.
		t.events = append(t.events, event)
	}
	notify(t.wake)
}

// takeOtherJobLocked reports whether a job is known to be no STOW job, and forgets it.
func (t *jobTracker) takeOtherJobLocked(id string) bool {
	defer delete(t.otherJobs, id)
	return t.otherJobs[id]
}

// trackJobs follows Orthanc's jobs until ctx ends.
func (t *jobTracker) trackJobs(ctx context.Context) {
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
				t.refreshJob(id, "")
			}
			requested = nil
			t.pollStartedJobs(ctx)
			t.sweepQueue(ctx)
		}
		return nil
	}
	for ctx.Err() == nil {
		if t.runActivity(activityTrackJobs, round) != nil {
			taskgroup.Sleep(ctx, pollInterval)
		}
	}
}

// handleEvents empties the queue of events. It returns the jobs that are about to change.
func (t *jobTracker) handleEvents(ctx context.Context) (requested []string) {
	t.handlingEvents.Lock()
	defer t.handlingEvents.Unlock()
	t.mu.Lock()
	events := t.events
	t.events = nil
	t.mu.Unlock()
	for _, event := range events {
		if ctx.Err() != nil {
			break
		}
		var isOtherJob bool // A short job can end before its first event is handled.
		if t.withLock(func() { isOtherJob = t.takeOtherJobLocked(event.id) }); isOtherJob {
			continue
		}
		t.refreshJob(event.id, event.state)
		if event.cancel {
			t.withLock(func() { t.noteCancelRequestLocked(event.id) })
		}
		if event.state == "" {
			requested = append(requested, event.id)
		}
	}
	return requested
}

// pollStartedJobs reads the jobs that may have started since they were last read. Orthanc starts
// jobs in order, so the search ends at the first job that is still queued. The engine's own jobs have a
// lower priority and are left to sweepQueue.
func (t *jobTracker) pollStartedJobs(ctx context.Context) {
	const maxPolled = 256 // This is far above any sensible ConcurrentJobs.
	var ids []string
	t.mu.Lock()
	for j := range t.jobs.allOpenLocked() {
		if len(ids) == maxPolled {
			break
		}
		awaitsContent := !j.isIdentified() && t.caps.TracksFailedJobs
		if !j.Paused && !j.isOwn() && (!j.Started || awaitsContent) {
			ids = append(ids, j.id)
		}
	}
	t.mu.Unlock()
	for _, id := range ids {
		if ctx.Err() != nil || t.refreshJob(id, "") == orthanc.JobPending {
			return
		}
	}
}

// pollRunningJobs reads the jobs that may have ended before their events have arrived.
func (t *jobTracker) pollRunningJobs(ctx context.Context) {
	var ids []string
	t.withLock(func() {
		for j := range t.jobs.allOpenLocked() {
			if j.Started && !j.Resend {
				ids = append(ids, j.id)
			}
		}
	})
	for _, id := range ids {
		if ctx.Err() == nil {
			t.refreshJob(id, "")
		}
	}
	t.pollStartedJobs(ctx)
}

// sweepQueue reads the next open jobs in turn.
func (t *jobTracker) sweepQueue(ctx context.Context) {
	deadline := time.Now().Add(sweepBudget)
	for count := 0; count < sweepLimit && ctx.Err() == nil && time.Now().Before(deadline); count++ {
		id, found := t.jobs.nextInSweep(count == 0)
		if !found {
			return
		}
		t.refreshJob(id, "")
	}
}

// refreshJob reads a job from Orthanc, and starts, updates or ends its tracking. If an event has caused
// the check, reported is the state in that event. The result is the job's current state, or "" if
// Orthanc did not return one.
func (t *jobTracker) refreshJob(id string, reported orthanc.JobState) (state orthanc.JobState) {
	_ = t.runActivity(activityTrackJobs, func() error { // A panic has been logged, and polling tries again.
		state = t.readJob(id, reported)
		return nil
	})
	return state
}

func (t *jobTracker) readJob(id string, reported orthanc.JobState) orthanc.JobState {
	status, err := t.client.Job(id)
	if err != nil {
		return "" // Polling tries again.
	}
	t.mu.Lock()
	defer t.mu.Unlock()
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
func (t *jobTracker) findOrFollowJobLocked(id string, status *orthanc.Job) *job {
	j, earlier := t.jobs.openLocked(id), t.jobs.recentLocked(id)
	submittedAt := orthanc.ParseTime(status.CreationTime)
	to, isOurs := t.destinationAtLocked(status.Content.Server, submittedAt)
	switch {
	case status.Type != orthanc.StowJobType:
		return nil
	case j == nil && earlier != nil && !earlier.wasResubmitted(status):
		return nil
	case j == nil && earlier != nil:
		j = t.followAgainLocked(earlier)
	case status.Content.Server != "" && !isOurs && (j == nil || !j.isIdentified()):
		if j != nil {
			t.jobs.discardLocked(j)
		}
		return nil
	case j == nil:
		j = &job{id: id, jobDetails: jobDetails{SubmittedAt: submittedAt}}
		t.jobs.registerLocked(j)
	}
	if isOurs && !j.isIdentified() {
		t.jobs.identifyLocked(j, to, status.Content.Resources.Instances, status.Content.Resources.Studies)
	}
	return j
}

// wasResubmitted reports whether a status is newer than the end of the job.
func (j *job) wasResubmitted(status *orthanc.Job) bool {
	if j.end != endFailed && j.end != endCancelled {
		return false
	}
	return !status.HasEnded() || !orthanc.ParseTime(status.CompletionTime).Equal(j.endedAt)
}

func (t *jobTracker) followAgainLocked(earlier *job) *job {
	j := &job{id: earlier.id, uploads: earlier.uploads, proofs: earlier.proofs, jobDetails: jobDetails{
		To: earlier.To, Instances: earlier.Instances, Studies: earlier.Studies, SubmittedAt: earlier.SubmittedAt,
	}}
	t.jobs.registerLocked(j)
	return j
}

func (t *jobTracker) updateJobLocked(j *job, status *orthanc.Job, reported orthanc.JobState) {
	completedAt := orthanc.ParseTime(status.CompletionTime)
	resultIsDue := reported == orthanc.JobSucceeded || reported == orthanc.JobFailed || t.stopping || time.Since(completedAt) > endEventTimeout
	switch {
	case status.IsCancelled() && j.cancelledByStop:
		t.jobs.endLocked(j, endInterrupted, completedAt)
	case status.IsCancelled():
		t.jobs.endLocked(j, endCancelled, completedAt)
	case status.State == orthanc.JobSucceeded && resultIsDue:
		t.jobs.endLocked(j, endSucceeded, completedAt)
	case status.State == orthanc.JobFailed && resultIsDue:
		t.jobs.endLocked(j, endFailed, completedAt)
	default:
		t.jobs.setFailingLocked(j, status.State == orthanc.JobFailed) // Its event is still to come.
		paused := status.State == orthanc.JobPaused
		started := status.State != orthanc.JobPending && !paused
		cancelRequested := j.CancelRequested && (started || time.Since(j.cancelRequestedAt) < cancelTimeout)
		if paused != j.Paused || started != j.Started || cancelRequested != j.CancelRequested {
			if paused && !j.Paused {
				j.pausedAt = time.Now()
			}
			j.Paused = paused
			j.Started = started
			j.CancelRequested = cancelRequested
			j.cancelAccepted = j.cancelAccepted && cancelRequested
			t.jobs.saveLocked(j)
		}
		t.watchCancelLocked(j)
	}
}

// handleForgottenJobLocked deals with a job that has dropped out of Orthanc's history. Orthanc
// reports the end of every job except one that is cancelled in the queue. Its events can be late,
// though, so without further proof of a cancel the instances are held instead of dropped.
func (t *jobTracker) handleForgottenJobLocked(id string, reported orthanc.JobState) {
	j, now := t.jobs.openLocked(id), time.Now()
	hasResult := reported == orthanc.JobSucceeded || reported == orthanc.JobFailed
	if earlier := t.jobs.recentLocked(id); j == nil && earlier != nil && earlier.end == endVanished && hasResult {
		j = t.followAgainLocked(earlier)
	}
	switch {
	case j == nil:
	case reported == orthanc.JobSucceeded:
		t.jobs.endLocked(j, endSucceeded, now)
	case j.CancelRequested:
		t.jobs.endLocked(j, endCancelled, now)
	case reported == orthanc.JobFailed:
		t.jobs.endLocked(j, endFailed, now)
	case t.stopping:
		t.jobs.endLocked(j, j.endAtStop(), now)
	case j.MissingSince.IsZero():
		j.MissingSince = now
		t.jobs.saveLocked(j)
	case now.Sub(j.MissingSince) >= vanishedAfter:
		t.jobs.endLocked(j, endVanished, now)
	}
}
