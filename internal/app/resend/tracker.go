package resend

import (
	"context"
	"time"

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
	// cancelTimeout is how long Orthanc may take to cancel a queued job. If the job is still queued
	// after that time, Orthanc has denied the request.
	cancelTimeout = 2 * time.Second
	// maxQueuedEvents bounds the events that wait for the tracker to about 60 MB.
	maxQueuedEvents = 1 << 20
)

// jobEvent is a reason to read a job. State is empty unless Orthanc has reported it.
type jobEvent struct {
	id     string
	state  JobState
	cancel bool // A user has asked to cancel the job.
}

// JobChanged handles Orthanc's report that a job was submitted or has ended. It does not block.
func (e *Engine) JobChanged(id string, state JobState) { e.queueEvent(jobEvent{id: id, state: state}) }

// JobRequested handles the notice that Orthanc has received a request to cancel, pause, resume or
// resubmit a job. Orthanc has not carried it out yet, and may still deny it. For a cancel,
// JobRequested waits briefly until the journal is stored.
func (e *Engine) JobRequested(id string, cancel bool) {
	if cancel {
		e.storeCancelRequest(id)
	}
	e.queueEvent(jobEvent{id: id, cancel: cancel})
}

// ReadJob records the server and the instances of a job. The plugin must call it before it resubmits
// a job, because resubmitting clears the job's content.
func (e *Engine) ReadJob(id string) { e.refreshJob(id, JobPending) }

func (e *Engine) queueEvent(event jobEvent) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.events) < maxQueuedEvents { // Polling finds the result of a job whose event is dropped.
		e.events = append(e.events, event)
	}
	if event.state != "" {
		e.lastEventAt = time.Now()
	}
	notify(e.wakeTracker)
}

// trackJobs follows Orthanc's jobs until ctx ends.
func (e *Engine) trackJobs(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	var requested []string
	examined := map[string]bool{}
	for ctx.Err() == nil {
		requested = append(requested, e.handleEvents(ctx)...)
		select {
		case <-ctx.Done():
		case <-e.wakeTracker:
		case <-e.uploadBegan:
			e.pollStartedJobs(ctx)
		case <-e.searchNow:
			e.searchForJobs(ctx, examined)
		case <-ticker.C:
			e.searchForJobs(ctx, examined)
			for _, id := range requested {
				e.refreshJob(id, "")
			}
			requested = nil
			e.pollStartedJobs(ctx)
			e.sweepQueue(ctx)
		}
	}
}

// handleEvents empties the queue of events. It returns the jobs that are about to change.
func (e *Engine) handleEvents(ctx context.Context) (requested []string) {
	e.handlingEvents.Lock()
	defer e.handlingEvents.Unlock()
	e.mu.Lock()
	events := e.events
	e.events = nil
	e.mu.Unlock()
	for _, event := range events {
		if ctx.Err() != nil {
			break
		}
		e.refreshJob(event.id, event.state)
		if event.cancel {
			e.noteCancelRequest(event.id)
		}
		if event.state == "" {
			requested = append(requested, event.id)
		}
	}
	return requested
}

// pollStartedJobs reads the jobs that may have started since they were last read. Orthanc starts
// jobs in order, so the search ends at the first job that is still queued. Resend jobs have a lower
// priority and are left to sweepQueue.
func (e *Engine) pollStartedJobs(ctx context.Context) {
	const maxPolled = 256 // This is far above any sensible ConcurrentJobs.
	var ids []string
	e.mu.Lock()
	for position := e.jobQueue.Front(); position != nil && len(ids) < maxPolled; position = position.Next() {
		j := position.Value.(*job)
		awaitsContent := !j.isIdentified() && e.caps.TracksFailedJobs
		if !j.Paused && !j.Resend && (!j.Started || awaitsContent) {
			ids = append(ids, j.id)
		}
	}
	e.mu.Unlock()
	for _, id := range ids {
		if ctx.Err() != nil || e.refreshJob(id, "") == JobPending {
			return
		}
	}
}

// sweepQueue reads the next open jobs in turn.
func (e *Engine) sweepQueue(ctx context.Context) {
	deadline := time.Now().Add(sweepBudget)
	for count := 0; count < sweepLimit && ctx.Err() == nil && time.Now().Before(deadline); count++ {
		e.mu.Lock()
		if e.sweepPosition == nil && count == 0 {
			e.sweepPosition = e.jobQueue.Front()
		}
		position := e.sweepPosition
		if position != nil {
			e.sweepPosition = position.Next()
		}
		e.mu.Unlock()
		if position == nil {
			return
		}
		e.refreshJob(position.Value.(*job).id, "")
	}
}

// refreshJob reads a job from Orthanc, and starts, updates or ends its tracking. If an event has caused
// the check, reported is the state in that event. The result is the job's current state, or "" if
// Orthanc did not return one.
func (e *Engine) refreshJob(id string, reported JobState) JobState {
	defer taskgroup.Recover(e.log, "job tracker")
	status, err := e.client.job(id)
	if err != nil {
		return "" // Polling tries again.
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if status == nil {
		e.handleForgottenJobLocked(id, reported)
		return ""
	}
	if j := e.findOrFollowJobLocked(id, status); j != nil {
		e.updateJobLocked(j, status, reported)
	}
	return status.State
}

// findOrFollowJobLocked returns the open job that a status belongs to, and starts to follow a job that is
// new or was resubmitted. It returns nil if the job is of no interest.
func (e *Engine) findOrFollowJobLocked(id string, status *jobStatus) *job {
	j, earlier := e.jobs[id], e.recentJobs[id]
	submittedAt := parseTime(status.CreationTime)
	to, isOurs := e.destinationAtLocked(status.Content.Server, submittedAt)
	switch {
	case status.Type != StowJobType:
		return nil
	case j == nil && earlier != nil && !earlier.wasResubmitted(status):
		return nil
	case j == nil && earlier != nil:
		j = e.refindOrFollowJobLocked(earlier)
	case status.Content.Server != "" && !isOurs && (j == nil || !j.isIdentified()):
		if j != nil {
			e.unregisterJobLocked(j)
			e.releaseJobLocked(j)
		}
		return nil
	case j == nil:
		j = &job{id: id, jobDetails: jobDetails{SubmittedAt: submittedAt}}
		e.registerJobLocked(j)
	}
	if isOurs && !j.isIdentified() {
		e.identifyJobLocked(j, to, status.Content.Resources.Instances, status.Content.Resources.Studies)
	}
	return j
}

// wasResubmitted reports whether a status is newer than the end of the job.
func (j *job) wasResubmitted(status *jobStatus) bool {
	if j.end != endFailed && j.end != endCancelled {
		return false
	}
	return !status.hasEnded() || !parseTime(status.CompletionTime).Equal(j.endedAt)
}

func (e *Engine) refindOrFollowJobLocked(earlier *job) *job {
	j := &job{id: earlier.id, uploads: earlier.uploads, jobDetails: jobDetails{
		To: earlier.To, Instances: earlier.Instances, Studies: earlier.Studies, SubmittedAt: earlier.SubmittedAt,
	}}
	e.registerJobLocked(j)
	return j
}

func (e *Engine) updateJobLocked(j *job, status *jobStatus, reported JobState) {
	completedAt := parseTime(status.CompletionTime)
	resultIsDue := reported == JobSucceeded || reported == JobFailed || e.stopping || time.Since(completedAt) > endEventTimeout
	switch {
	case status.isCancelled() && j.cancelledByStop:
		e.endJobLocked(j, endInterrupted, completedAt)
	case status.isCancelled():
		e.endJobLocked(j, endCancelled, completedAt)
	case status.State == JobSucceeded && resultIsDue:
		e.endJobLocked(j, endSucceeded, completedAt)
	case status.State == JobFailed && resultIsDue:
		e.endJobLocked(j, endFailed, completedAt)
	default:
		paused := status.State == JobPaused
		started := status.State != JobPending && !paused
		cancelRequested := j.CancelRequested && (started || time.Since(j.cancelRequestedAt) < cancelTimeout)
		if paused != j.Paused || started != j.Started || cancelRequested != j.CancelRequested {
			j.Paused, j.Started, j.CancelRequested = paused, started, cancelRequested
			e.saveJobLocked(j)
		}
	}
}

// handleForgottenJobLocked deals with a job that has dropped out of Orthanc's history. Orthanc
// reports the end of every job except one that is cancelled in the queue. Its events can be late,
// though, so without further proof of a cancel the instances are held instead of dropped.
func (e *Engine) handleForgottenJobLocked(id string, reported JobState) {
	j, now := e.jobs[id], time.Now()
	hasResult := reported == JobSucceeded || reported == JobFailed
	if earlier := e.recentJobs[id]; j == nil && earlier != nil && earlier.end == endVanished && hasResult {
		j = e.refindOrFollowJobLocked(earlier)
	}
	switch {
	case j == nil:
	case reported == JobSucceeded:
		e.endJobLocked(j, endSucceeded, now)
	case j.CancelRequested:
		e.endJobLocked(j, endCancelled, now)
	case reported == JobFailed:
		e.endJobLocked(j, endFailed, now)
	case e.stopping:
		e.endJobLocked(j, j.endAtStop(), now)
	case j.MissingSince.IsZero():
		j.MissingSince = now
		e.saveJobLocked(j)
	case now.Sub(j.MissingSince) >= vanishedAfter:
		e.endJobLocked(j, endVanished, now)
	}
}

// noteCancelRequest records that a user wants to cancel a job. Orthanc shows the cancel of a
// running job only after its upload has ended, so the proxy is told not to repeat that upload.
func (e *Engine) noteCancelRequest(id string) {
	defer taskgroup.Recover(e.log, "job tracker")
	var cancelled jobDetails
	e.withLock(func() {
		if j := e.jobs[id]; j != nil {
			j.CancelRequested, j.cancelRequestedAt = true, time.Now()
			e.saveJobLocked(j)
			cancelled = j.jobDetails
		}
	})
	if !cancelled.Started {
		return
	}
	first, _ := e.client.firstExistingInstance(cancelled.Instances) // If this fails, no upload matches, and none is aborted.
	e.mu.Lock()
	defer e.mu.Unlock()
	var matching []*jobUploads
	for _, uploads := range e.uploads {
		// If Orthanc does not report the content of the job, any upload may belong to it.
		mayBelong := cancelled.To.Server == "" || uploads.to.Server == cancelled.To.Server && uploads.firstUID == first.MainDicomTags.SOPInstanceUID
		if uploads.active > 0 && mayBelong {
			matching = append(matching, uploads)
		}
	}
	if len(matching) == 1 {
		matching[0].cancel()
	}
}
