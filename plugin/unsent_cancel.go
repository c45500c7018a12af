package main

import (
	"context"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// Orthanc sends no event if a user cancels a job that is queued or paused. This file finds such
// jobs by polling, so that they are not stored as open jobs and resent after a restart.

const (
	// cancelCheckInterval is the shortest pause between two checks of the open jobs.
	cancelCheckInterval = 2 * time.Second
	// cancelCheckPauseFactor lengthens the pause after a slow check, so that checking thousands
	// of queued jobs takes only a small share of Orthanc's time.
	cancelCheckPauseFactor = 50
	// finalCancelCheckTimeout bounds how long the last check delays Orthanc's stop.
	finalCancelCheckTimeout = 250 * time.Millisecond
	// failureEventGrace is how long polling leaves a failure to its event. The event is held back
	// while the plugin resubmits a job that began before its server was registered.
	failureEventGrace = time.Minute
	// lateEventTimeout is how long the result of a vanished job is still expected. Events can
	// be late because Orthanc delivers them on a thread that other plugins can block.
	lateEventTimeout = time.Hour
)

// BeginStop checks the open jobs one last time and records that Orthanc is stopping. It must be
// called before the stop makes jobs fail: those push cancelled jobs out of Orthanc's short history,
// and afterwards the two kinds cannot be told apart.
func (u *unsent) BeginStop(tasks *taskgroup.Group) {
	ctx, done := context.WithTimeout(context.Background(), finalCancelCheckTimeout)
	defer done()
	check := func(context.Context) {
		defer done()
		u.checkOpenJobs(ctx)
	}
	// The check has its own goroutine because a call into Orthanc cannot be interrupted.
	if len(u.openJobs()) > 0 && tasks.Go("cancelled jobs", check) {
		<-ctx.Done()
	}
	u.ending.Store(time.Now().UnixNano())
}

// openJobs returns the ids of the listed jobs that are queued, running or paused.
func (u *unsent) openJobs() (ids []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range u.list {
		if p.isOpen() {
			ids = append(ids, p.Job)
		}
	}
	return ids
}

// checkOpenJobs asks Orthanc for the state of every open job.
func (u *unsent) checkOpenJobs(ctx context.Context) {
	open := u.openJobs() // This comes first, so that Orthanc's list cannot predate one of the jobs.
	var known []string
	if err := callJSON(u.host, http.MethodGet, "/jobs", nil, &known); err != nil {
		return // The next check tries again.
	}
	slices.Sort(known)
	var missing []string
	eventsAreLate := false
	for _, id := range open {
		if _, found := slices.BinarySearch(known, id); !found {
			missing = append(missing, id)
		} else if ctx.Err() == nil && u.endedWithoutEvent(id) {
			eventsAreLate = true
		}
	}
	// While events are late, a missing job may have failed, and its images must not be forgotten.
	if !eventsAreLate {
		u.markVanished(missing)
	}
}

// endedWithoutEvent updates an open job, and reports whether it has succeeded or failed.
func (u *unsent) endedWithoutEvent(job string) (ended bool) {
	state := u.look(event{id: job})
	u.with(job, func(*parcel) { ended = state == failure }) // A cancelled job is no longer listed.
	return ended || state == success
}

// markVanished treats open jobs as cancelled that have left Orthanc's history without an event.
// They stay in memory, because an event that is merely late can still report a failure.
func (u *unsent) markVanished(jobs []string) {
	if u.ending.Load() != 0 {
		return // The stop makes jobs fail, and their events are no longer delivered.
	}
	for _, id := range jobs {
		u.with(id, func(p *parcel) {
			if p.isOpen() {
				p.vanished = time.Now()
			}
		})
	}
}

// dropIfCancelled drops a failed job that a user has resubmitted and then cancelled in the queue.
// Jobs from before a restart are not looked up, because Orthanc has forgotten them.
func (u *unsent) dropIfCancelled(job string) {
	failedInThisRun := false
	u.with(job, func(p *parcel) { failedInThisRun = p.spent })
	if failedInThisRun {
		u.look(event{id: job})
	}
}

// setAsideCancelled takes a cancelled job out of the list. It stays in memory, because a user can
// resubmit it, and Orthanc then no longer says what it sends. The caller holds u.mu.
func (u *unsent) setAsideCancelled(p parcel) {
	u.remove(p.Job)
	u.cancelled = append(slices.DeleteFunc(u.cancelled, func(old parcel) bool { return old.Job == p.Job }), p)
	if len(u.cancelled) > maxParcels {
		u.cancelled = slices.Delete(u.cancelled, 0, 1)
	}
}

// restoreIfResubmitted lists a job again that was cancelled and no longer is.
func (u *unsent) restoreIfResubmitted(job string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.IndexFunc(u.cancelled, func(p parcel) bool { return p.Job == job })
	if i < 0 {
		return
	}
	p := u.cancelled[i]
	u.cancelled = slices.Delete(u.cancelled, i, i+1)
	p.vanished = time.Time{}
	u.list = append(u.list, p)
	if p.spent { // The job skips what it had read, so even its success would prove nothing.
		u.failed(&u.list[len(u.list)-1], p.Refused)
	}
}

// forgetVanished drops the vanished jobs for which no event has arrived in time.
func (u *unsent) forgetVanished() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.list = slices.DeleteFunc(u.list, func(p parcel) bool {
		return p.hasVanished() && time.Since(p.vanished) > lateEventTimeout
	})
}
