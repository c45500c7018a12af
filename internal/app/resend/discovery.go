package resend

import (
	"context"
	"maps"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// Orthanc delivers job events under the lock that also serializes the change callbacks of all
// plugins. While the DICOMweb plugin indexes a series or a Python handler works, events are late by
// any amount, and a failed job can leave Orthanc's short history before its first event arrives.
// While jobs upload, the tracker therefore also looks for them in Orthanc's list.
const (
	// searchPauseFactor lengthens the pause after a slow search, so that reading a long list takes
	// only a part of the processor. maxSearchPause bounds that pause, because uploads wait meanwhile.
	searchPauseFactor = 4
	maxSearchPause    = time.Second
	// cautiousPeriod is how long after a failed upload each upload to that archive waits for a search.
	cautiousPeriod = time.Minute
	// discoveryTimeout bounds that wait.
	discoveryTimeout = 30 * time.Second
)

// discovery is the state of the search for jobs. state.mu guards it.
type discovery struct {
	uploadsSince time.Time     // The first upload since the last search began then. It is zero if there was none.
	restUntil    time.Time     // No search begins before then.
	awaited      bool          // An upload waits for the next search.
	nextSearch   chan struct{} // The tracker closes it after its next search.
}

// noteUpload makes the tracker search at its next poll.
func (d *discovery) noteUpload() {
	if d.uploadsSince.IsZero() {
		d.uploadsSince = time.Now()
	}
}

// awaitDiscovery holds back an upload to an archive that has just failed until the tracker has read
// all jobs that Orthanc has now. The upload's job cannot end meanwhile, so it cannot be missed.
// A long queue is no substitute, because Orthanc does not start jobs of one priority in order.
func (t *jobTracker) awaitDiscovery(hash string) {
	var searched chan struct{}
	t.withLock(func() {
		if t.caps.TracksFailedJobs && !t.stopping && time.Since(t.archiveLocked(hash).schedule.FailedAt()) < cautiousPeriod {
			t.discovery.noteUpload()
			searched, t.discovery.awaited = t.discovery.nextSearch, true
		}
	})
	if searched == nil {
		return
	}
	notify(t.searchNow)
	timeout := time.NewTimer(discoveryTimeout)
	defer timeout.Stop()
	select {
	case <-searched:
	case <-timeout.C:
	case <-t.tasks.Context().Done():
	}
}

// searchForJobs follows the jobs whose events are late, if there has been an upload since the last
// search. Examined holds the jobs that earlier searches have read.
func (t *jobTracker) searchForJobs(ctx context.Context, examined map[string]bool) {
	var state discovery
	t.withLock(func() {
		if d := &t.discovery; t.caps.TracksFailedJobs && !d.uploadsSince.IsZero() && !time.Now().Before(d.restUntil) {
			state = *d
			d.uploadsSince, d.awaited, d.nextSearch = time.Time{}, false, make(chan struct{})
		}
	})
	if state.nextSearch == nil {
		return
	}
	defer close(state.nextSearch)
	startedAt := time.Now()
	var ids []string
	_ = t.client.Get("/jobs", &ids) // Without the list, the events remain.
	pause := min(searchPauseFactor*time.Since(startedAt), maxSearchPause)
	t.withLock(func() { t.discovery.restUntil = time.Now().Add(pause) })
	time.AfterFunc(pause, t.wakeTrackerIfUploadWaits)
	t.followUnknownJobs(ctx, ids, examined, state.uploadsSince)

	listed := make(map[string]bool, len(ids))
	for _, id := range ids {
		listed[id] = true
	}
	maps.DeleteFunc(examined, func(id string, _ bool) bool { return !listed[id] })
}

// wakeTrackerIfUploadWaits wakes the tracker after its pause if an upload has begun waiting meanwhile.
func (t *jobTracker) wakeTrackerIfUploadWaits() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.discovery.awaited {
		notify(t.searchNow)
	}
}

// followUnknownJobs starts to follow those of the jobs that are open or have ended after a time, and
// reports whether there may have been any. It skips the jobs in examined, and adds those that it reads.
func (t *jobTracker) followUnknownJobs(ctx context.Context, ids []string, examined map[string]bool, endedAfter time.Time) (found bool) {
	for _, id := range ids {
		t.mu.Lock()
		isOpen := t.jobs.openLocked(id) != nil
		t.mu.Unlock()
		if isOpen || examined[id] || ctx.Err() != nil {
			continue
		}
		examined[id] = true
		status, err := t.client.Job(id)
		if err == nil && status != nil && (!status.HasEnded() || orthanc.ParseTime(status.CompletionTime).After(endedAfter)) {
			t.refreshJob(id, "")
			found = true
		}
	}
	return found
}
