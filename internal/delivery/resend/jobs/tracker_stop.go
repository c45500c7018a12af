package jobs

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

const (
	// endJobsTimeout bounds the wait for running jobs, which notice a failure within half a second.
	endJobsTimeout = time.Second
	// cancelTimePerJob and maxCancelTime extend that wait if there is a queue to cancel.
	cancelTimePerJob = time.Millisecond
	maxCancelTime    = 10 * time.Second
)

// TimeToEndJobs returns how long a stop may wait for the open jobs.
func (t *Tracker) TimeToEndJobs() time.Duration {
	t.rt.Lock()
	defer t.rt.Unlock()
	if !t.rt.CapabilitiesLocked().TracksQueuedJobs { // Jobs that may send to other servers are not cancelled.
		return endJobsTimeout
	}
	return endJobsTimeout + min(time.Duration(len(t.jobs.open))*cancelTimePerJob, maxCancelTime)
}

// BeginStop notes which open jobs Orthanc has already forgotten. Those were cancelled by users,
// whereas jobs that disappear from now on were pushed out of the history by the stop itself.
func (t *Tracker) BeginStop(ctx context.Context) {
	t.handleEvents(ctx)
	open := t.jobs.openIDs() // This comes first, so that Orthanc's list cannot predate one of the jobs.
	known, err := t.rt.Client.JobIDs()
	slices.Sort(known)
	t.rt.Lock()
	defer t.rt.Unlock()
	for _, id := range open {
		_, found := slices.BinarySearch(known, id)
		if j := t.jobs.OpenLocked(id); j != nil && err == nil && !found && !t.rt.IsStoppingLocked() {
			j.details.MissingSince = time.Now()
			t.jobs.saveLocked(j)
		}
	}
	t.rt.MarkStoppingLocked()
}

// DiscoverJobs starts to follow the jobs that Orthanc has not reported, because they are new or
// were resubmitted. It returns true if there may have been any. It adds the jobs that it has read to examined.
func (t *Tracker) DiscoverJobs(ctx context.Context, examined map[string]bool) (found bool) {
	ids, _ := t.rt.Client.JobIDs() // Without the list, only the known jobs can be handled.
	reportedUntil := t.rt.WithLockValue(func() time.Time { return t.lastEventAt })
	return t.followUnknownJobs(ctx, ids, examined, reportedUntil)
}

// PollOpenJobs reads all open jobs, and reports whether any is queued or running. With
// cancelQueued it cancels the queued jobs, and ignores those that may send to other servers.
func (t *Tracker) PollOpenJobs(ctx context.Context, cancelQueued bool) (busy bool) {
	for _, id := range t.jobs.openIDs() {
		if ctx.Err() != nil {
			return true
		}
		state := t.RefreshJob(id, "")
		t.rt.Lock()
		j := t.jobs.OpenLocked(id)
		relevant := j != nil && (j.IsIdentified() || !cancelQueued)
		cancel := relevant && cancelQueued && state == orthanc.JobPending
		if cancel {
			j.cancelledByStop = !j.details.CancelRequested
		}
		t.rt.Unlock()
		if cancel {
			_ = t.rt.Client.CancelJob(id) // The next poll shows whether the job had started.
		}
		busy = busy || relevant && (state == orthanc.JobPending || state == orthanc.JobRunning)
	}
	return busy
}
