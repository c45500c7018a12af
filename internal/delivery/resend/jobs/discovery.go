package jobs

import (
	"context"
	"maps"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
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

// discovery is the state of the search for jobs. The mutex guards it.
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

// AwaitDiscovery holds back an upload to an archive that has just failed until the tracker has read
// all jobs that Orthanc has now. The upload's job cannot end meanwhile, so it cannot be missed.
// A long queue is no substitute, because Orthanc does not start jobs of one priority in order.
func (t *Tracker) AwaitDiscovery(hash string) {
	var searched chan struct{}
	t.rt.WithLock(func() {
		if t.rt.CapabilitiesLocked().TracksFailedJobs && !t.rt.IsStoppingLocked() && time.Since(t.servers.Archive(hash).Schedule().FailedAt()) < cautiousPeriod {
			t.discovery.noteUpload()
			searched = t.discovery.nextSearch
			t.discovery.awaited = true
		}
	})
	if searched == nil {
		return
	}
	taskgroup.Notify(t.searchNow)
	select {
	case <-searched:
	case <-time.After(discoveryTimeout):
	case <-t.rt.Tasks.Context().Done():
	}
}

// searchForJobs follows the jobs whose events are late, if there has been an upload since the last
// search. Examined holds the jobs that earlier searches have read.
func (t *Tracker) searchForJobs(ctx context.Context, examined map[string]bool) {
	var state discovery
	t.rt.WithLock(func() {
		if d := &t.discovery; t.rt.CapabilitiesLocked().TracksFailedJobs && !d.uploadsSince.IsZero() && !time.Now().Before(d.restUntil) {
			state = *d
			*d = discovery{restUntil: d.restUntil, nextSearch: make(chan struct{})}
		}
	})
	if state.nextSearch == nil {
		return
	}
	defer close(state.nextSearch)
	startedAt := time.Now()
	ids, _ := t.rt.Client.JobIDs() // Without the list, the events remain.
	pause := min(searchPauseFactor*time.Since(startedAt), maxSearchPause)
	t.rt.WithLock(func() { t.discovery.restUntil = time.Now().Add(pause) })
	time.AfterFunc(pause, t.wakeTrackerIfUploadWaits)
	t.followUnknownJobs(ctx, ids, examined, state.uploadsSince)

	listed := make(map[string]bool, len(ids))
	for _, id := range ids {
		listed[id] = true
	}
	maps.DeleteFunc(examined, func(id string, _ bool) bool { return !listed[id] })
}

// wakeTrackerIfUploadWaits wakes the tracker after its pause if an upload has begun waiting meanwhile.
func (t *Tracker) wakeTrackerIfUploadWaits() {
	t.rt.Lock()
	defer t.rt.Unlock()
	if t.discovery.awaited {
		taskgroup.Notify(t.searchNow)
	}
}

// followUnknownJobs starts to follow those of the jobs that are open or have ended after a time, and
// reports whether there may have been any. It skips the jobs in examined, and adds those that it reads.
func (t *Tracker) followUnknownJobs(ctx context.Context, ids []string, examined map[string]bool, endedAfter time.Time) (found bool) {
	for _, id := range ids {
		isOpen := t.rt.WithLockValue(func() bool { return t.jobs.OpenLocked(id) != nil })
		if isOpen || examined[id] || ctx.Err() != nil {
			continue
		}
		examined[id] = true
		status, err := t.rt.Client.Job(id)
		if err == nil && status != nil && (!status.HasEnded() || orthanc.ParseTime(status.CompletionTime).After(endedAfter)) {
			t.RefreshJob(id, "")
			found = true
		}
	}
	return found
}

// NoteUploadLocked has the tracker look for the job of an upload that has just begun.
func (t *Tracker) NoteUploadLocked() {
	t.discovery.noteUpload()
	if t.rt.CapabilitiesLocked().TracksFailedJobs && !t.rt.CapabilitiesLocked().TracksQueuedJobs {
		taskgroup.Notify(t.uploadBegan) // Orthanc has just begun to show the content of the job.
	}
}

// NoteFailedUploadLocked has the tracker search for jobs at once.
func (t *Tracker) NoteFailedUploadLocked() {
	t.discovery.noteUpload()
	taskgroup.Notify(t.searchNow) // The job may be the first to fail, and then has not waited for a search.
}
