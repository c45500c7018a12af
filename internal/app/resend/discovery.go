package resend

import (
	"context"
	"maps"
	"time"
)

// Orthanc delivers job events under the lock that also serializes the change callbacks of all
// plugins. While the DICOMweb plugin indexes a series or a Python handler works, events are late by
// any amount, and a failed job can leave Orthanc's short history before its first event arrives.
// While jobs upload, the tracker therefore also looks for them in Orthanc's list.
const (
	// longJobList is the length from which Orthanc's list is too costly to read after each failure.
	longJobList = 1000
	// discoveryTimeout bounds how long a failed upload waits until its job has been read.
	discoveryTimeout = 5 * time.Second
)

// discovery is the state of the search for jobs. Engine.mu guards it.
type discovery struct {
	uploadsSince time.Time // The first upload since the last search began then. It is zero if there was none.
	restUntil    time.Time // A long list is not read again before then, unless an upload waits for it.
	uploads      int       // The number of uploads since the start.
	// Uploads up to the number coveredUploads need no search. Orthanc runs jobs in order, so they
	// belong to jobs that the last search has read, unless the history is long enough to keep them.
	coveredUploads int
	nextSearch     chan struct{} // The tracker closes it after its next search.
}

func (d *discovery) noteUpload() {
	d.uploads++
	d.requestSearch()
}

func (d *discovery) requestSearch() {
	if d.uploadsSince.IsZero() {
		d.uploadsSince = time.Now()
	}
}

// awaitDiscovery delays the end of a failed upload, and with it the end of its job, until the
// tracker has read all jobs that Orthanc has now.
func (e *Engine) awaitDiscovery() {
	var searched chan struct{}
	e.withLock(func() {
		if e.caps.TracksFailedJobs && !e.stopping && e.discovery.uploads > e.discovery.coveredUploads {
			e.discovery.requestSearch()
			e.discovery.restUntil = time.Time{}
			searched = e.discovery.nextSearch
		}
	})
	if searched == nil {
		return
	}
	notify(e.uploadFailed)
	timeout := time.NewTimer(discoveryTimeout)
	defer timeout.Stop()
	select {
	case <-searched:
	case <-timeout.C:
	case <-e.tasks.Context().Done():
	}
}

// searchForJobs follows the jobs whose events are late, if there has been an upload since the last
// search. Examined holds the jobs that earlier searches have read.
func (e *Engine) searchForJobs(ctx context.Context, examined map[string]bool) {
	var state discovery
	e.withLock(func() {
		if d := &e.discovery; e.caps.TracksFailedJobs && !d.uploadsSince.IsZero() && !time.Now().Before(d.restUntil) {
			state = *d
			d.uploadsSince, d.nextSearch = time.Time{}, make(chan struct{})
		}
	})
	if state.nextSearch == nil {
		return
	}
	defer close(state.nextSearch)
	startedAt := time.Now()
	var ids []string
	_ = e.client.get("/jobs", &ids) // Without the list, the events remain.
	rest := refreshPauseFactor * time.Since(startedAt)
	e.followUnknownJobs(ctx, ids, examined, state.uploadsSince)
	e.withLock(func() {
		if d := &e.discovery; len(ids) >= longJobList {
			d.coveredUploads = state.uploads + len(ids)/2 // The other half is a margin for ended and cancelled jobs.
			if d.uploads <= d.coveredUploads {
				d.restUntil = time.Now().Add(rest)
			}
		}
	})

	listed := make(map[string]bool, len(ids))
	for _, id := range ids {
		listed[id] = true
	}
	maps.DeleteFunc(examined, func(id string, _ bool) bool { return !listed[id] })
}

// followUnknownJobs starts to follow those of the jobs that are open or have ended after a time, and
// reports whether there may have been any. It skips the jobs in examined, and adds those that it reads.
func (e *Engine) followUnknownJobs(ctx context.Context, ids []string, examined map[string]bool, endedAfter time.Time) (found bool) {
	for _, id := range ids {
		e.mu.Lock()
		isOpen := e.jobs[id] != nil
		e.mu.Unlock()
		if isOpen || examined[id] || ctx.Err() != nil {
			continue
		}
		examined[id] = true
		status, err := e.client.job(id)
		if err == nil && status != nil && (!status.hasEnded() || parseTime(status.CompletionTime).After(endedAfter)) {
			e.refreshJob(id, "")
			found = true
		}
	}
	return found
}
