package resend

import (
	"cmp"
	"container/list"
	"context"
	"iter"
	"maps"
	"slices"
	"time"
)

// delivery names one instance on its way to one destination.
type delivery struct{ hash, instance string }

// maxRecentJobs bounds the ended jobs that are remembered. Orthanc remembers ten by default.
const maxRecentJobs = 500

// jobTable holds the jobs that the engine follows, from their submission until they are settled.
// The other parts use only its methods.
type jobTable struct {
	*state
	uploads *uploadLog

	open          map[string]*job
	queue         list.List // It holds the open jobs in the order of their submission.
	sweepPosition *list.Element
	deliveries    map[delivery][]*job // It holds the jobs that are not yet settled.
	ended         []*job              // These jobs wait to be settled.
	recent        map[string]*job     // These jobs have ended, and a user may still resubmit them.
	recentOrder   []string
	failing       map[*job]bool // These jobs are not yet settled, and may add instances to the backlog.
}

func newJobTable(s *state, uploads *uploadLog) *jobTable {
	return &jobTable{
		state:      s,
		uploads:    uploads,
		open:       map[string]*job{},
		deliveries: map[delivery][]*job{},
		recent:     map[string]*job{},
		failing:    map[*job]bool{},
	}
}

// registerLocked starts to follow a job.
func (t *jobTable) registerLocked(j *job) {
	t.open[j.id] = j
	j.position = t.queue.PushBack(j)
	t.indexDeliveriesLocked(j)
	t.saveLocked(j)
}

func (t *jobTable) indexDeliveriesLocked(j *job) {
	for _, instance := range j.Instances {
		key := delivery{j.To.Hash, instance}
		t.deliveries[key] = append(t.deliveries[key], j)
	}
}

func (t *jobTable) unindexDeliveriesLocked(j *job) {
	for _, instance := range j.Instances {
		key := delivery{j.To.Hash, instance}
		if t.deliveries[key] = slices.DeleteFunc(t.deliveries[key], func(other *job) bool { return other == j }); len(t.deliveries[key]) == 0 {
			delete(t.deliveries, key)
		}
	}
}

// identifyLocked sets the destination and the instances of an open job.
func (t *jobTable) identifyLocked(j *job, to destination, instances, studies []string) {
	seen := make(map[string]bool, len(instances))
	j.To = to
	j.Studies = studies
	j.Instances = slices.DeleteFunc(instances, func(id string) bool {
		repeated := seen[id] // A job can name an instance and also its study.
		seen[id] = true
		return repeated
	})
	t.indexDeliveriesLocked(j)
	t.saveLocked(j)
}

// attachLocked links a submission to the job that Orthanc has made of it. The tracker may have seen the
// job first, but only the worker, which is the caller, can have settled it.
func (t *jobTable) attachLocked(own *submission, id string, to destination, instances []string) *job {
	j := cmp.Or(t.open[id], t.recent[id])
	if j == nil {
		j = &job{id: id, jobDetails: jobDetails{SubmittedAt: own.createdAt}}
		t.registerLocked(j)
	}
	if j.To != to { // The tracker knows only the server's name, whose Url may just have changed.
		t.unindexDeliveriesLocked(j)
		t.identifyLocked(j, to, instances, nil)
	}
	own.job = j
	return j
}

// saveLocked stores a job in the journal, unless its content will never be known. The job of an order is
// not stored, because the caller repeats the order after a restart.
func (t *jobTable) saveLocked(j *job) {
	switch {
	case j.order != nil:
		t.journal.Remove(recordKey(jobRecord, j.id))
	case j.isIdentified() || t.caps.TracksFailedJobs:
		t.journal.Put(recordKey(jobRecord, j.id), j.jobDetails)
	}
}

// endLocked hands a job over to the worker, which settles it.
func (t *jobTable) endLocked(j *job, end jobEnd, at time.Time) {
	t.unregisterLocked(j)
	j.end = end
	j.endedAt = at
	if end == endCancelled { // The worker may be busy, and a crash must not undo the cancel.
		j.Cancelled = true
		t.saveLocked(j)
	}
	t.ended = append(t.ended, j)
	t.setFailingLocked(j, end != endSucceeded && end != endCancelled)
	if t.recent[j.id] == nil {
		t.recentOrder = append(t.recentOrder, j.id)
	}
	t.recent[j.id] = j
	// During the stop, a forgotten job that the engine has cancelled would look like a user's cancel.
	if len(t.recentOrder) > maxRecentJobs && !t.stopping {
		if oldest := t.recent[t.recentOrder[0]]; oldest.uploads != nil && t.open[oldest.id] == nil {
			t.uploads.removeLocked(oldest.uploads.boundary)
		}
		delete(t.recent, t.recentOrder[0])
		t.recentOrder = t.recentOrder[1:]
	}
	notify(t.wakeWorker)
}

func (t *jobTable) unregisterLocked(j *job) {
	if t.sweepPosition == j.position {
		t.sweepPosition = j.position.Next()
	}
	t.queue.Remove(j.position)
	delete(t.open, j.id)
}

// releaseLocked removes the traces of a job whose result is in the backlog.
func (t *jobTable) releaseLocked(j *job) {
	t.setFailingLocked(j, false)
	t.unindexDeliveriesLocked(j)
	if t.open[j.id] == nil { // Otherwise the job has been resubmitted.
		t.journal.Remove(recordKey(jobRecord, j.id))
	}
	if j.end == endSucceeded {
		// Orthanc cannot resubmit the job, so nothing of it is needed again. Uploads that were only
		// guessed to be its own may still prove something for another job.
		if j.uploads != nil && (j.isIdentified() || !t.caps.TracksFailedJobs) {
			t.uploads.removeLocked(j.uploads.boundary)
		}
		j.jobDetails = jobDetails{To: j.To, SubmittedAt: j.SubmittedAt}
		j.proofs = nil
		j.uploads = nil
		j.batch = nil
		j.order = nil
	}
}

// discardLocked stops following an open job that has turned out to be of no interest.
func (t *jobTable) discardLocked(j *job) {
	t.unregisterLocked(j)
	t.releaseLocked(j)
}

// endAllAtStopLocked ends the jobs that are still open when Orthanc stops.
func (t *jobTable) endAllAtStopLocked() {
	for t.queue.Len() > 0 {
		j := t.queue.Front().Value.(*job)
		t.endLocked(j, j.endAtStop(), time.Now())
	}
}

// openLocked returns the open job with an id, or nil.
func (t *jobTable) openLocked(id string) *job { return t.open[id] }

// recentLocked returns the job that has last ended under an id, or nil if none is remembered.
func (t *jobTable) recentLocked(id string) *job { return t.recent[id] }

func (t *jobTable) openCountLocked() int { return len(t.open) }

// allOpenLocked yields the open jobs in the order of their submission. The caller must not end them.
func (t *jobTable) allOpenLocked() iter.Seq[*job] {
	return func(yield func(*job) bool) {
		for position := t.queue.Front(); position != nil; position = position.Next() {
			if !yield(position.Value.(*job)) {
				return
			}
		}
	}
}

func (t *jobTable) openIDs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make([]string, 0, len(t.open))
	for j := range t.allOpenLocked() {
		ids = append(ids, j.id)
	}
	return ids
}

// nextInSweep returns the open jobs in turn. After the last one, it finds none unless mayRestart is true.
func (t *jobTable) nextInSweep(mayRestart bool) (id string, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	position := t.sweepPosition
	if position == nil && mayRestart {
		position = t.queue.Front()
	}
	if position == nil {
		return "", false
	}
	t.sweepPosition = position.Next()
	return position.Value.(*job).id, true
}

// hasSucceededSinceLocked reports whether a job that is still remembered has succeeded after a time.
func (t *jobTable) hasSucceededSinceLocked(at time.Time) bool {
	for _, j := range t.recent {
		if j.end == endSucceeded && j.endedAt.After(at) {
			return true
		}
	}
	return false
}

// endedCountLocked returns the number of jobs that wait to be settled.
func (t *jobTable) endedCountLocked() int { return len(t.ended) }

func (t *jobTable) endedCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.endedCountLocked()
}

// hasEndedLocked reports whether one of the jobs that wait to be settled passes a test.
func (t *jobTable) hasEndedLocked(test func(*job) bool) bool {
	return slices.ContainsFunc(t.ended, test)
}

// firstEnded returns the job to settle next, which must exist. It stays queued until dequeueEnded.
func (t *jobTable) firstEnded() *job {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended[0]
}

// dequeueEnded takes a job out of those that wait to be settled, or with again moves it behind them.
func (t *jobTable) dequeueEnded(j *job, again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.ended, j) // It is not 0 only after settleFirstLocked.
	t.ended[i] = t.ended[0]
	t.ended = t.ended[1:]
	if again {
		t.ended = append(t.ended, j)
	}
}

// settleFirstLocked moves the ended jobs that pass a test ahead of the others.
func (t *jobTable) settleFirstLocked(test func(*job) bool) {
	first := slices.DeleteFunc(slices.Clone(t.ended), func(j *job) bool { return !test(j) })
	t.ended = append(first, slices.DeleteFunc(t.ended, test)...)
}

// sendingLocked returns the jobs with an instance and a destination that are not yet settled. The
// caller must not change the result.
func (t *jobTable) sendingLocked(hash, instance string) []*job {
	return t.deliveries[delivery{hash, instance}]
}

// hasActiveJobLocked reports whether a job that is neither paused nor settled has an instance.
func (t *jobTable) hasActiveJobLocked(hash, instance string) bool {
	return slices.ContainsFunc(t.sendingLocked(hash, instance), func(j *job) bool { return !j.Paused })
}

// isBeingSentLocked reports whether an item is in a batch, or a user's job is sending its instance.
func (t *jobTable) isBeingSentLocked(it *item) bool {
	return it.sending.phase == phaseInBatch || t.hasActiveJobLocked(it.group.hash, it.instance)
}

// isFailingLocked reports whether a job that is not yet settled may add instances to the backlog.
func (t *jobTable) isFailingLocked(j *job) bool { return t.failing[j] }

func (t *jobTable) setFailingLocked(j *job, failing bool) {
	if failing {
		t.failing[j] = true
	} else {
		delete(t.failing, j)
	}
}

// beingReadLocked returns the jobs of users that have failed, but whose instances are not yet in the
// backlog. Looking up the instances of a large job takes seconds, and Orthanc's event can be late.
func (t *jobTable) beingReadLocked() (jobs []*job) {
	for j := range t.failing {
		if !j.Resend && t.caps.TracksFailedJobs {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// isAnyJobSendingLocked reports whether a job that is not yet settled has the first image of the uploads.
func (t *jobTable) isAnyJobSendingLocked(uploads *jobUploads) bool {
	return len(t.sendingLocked(uploads.to.Hash, uploads.first.ID)) > 0
}

// pruneUploads forgets old uploads. It keeps those of a job for as long as the job is open, however
// long it is paused.
func (t *jobTable) pruneUploads(context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	var started []*job
	startedByInstance := map[string][]*job{}
	for _, j := range slices.Concat(slices.Collect(maps.Values(t.open)), t.ended) {
		if j.isIdentified() && (j.hasRun() || !j.pausedAt.IsZero() || j.uploads != nil) {
			started = append(started, j)
			for _, id := range j.Instances {
				startedByInstance[id] = append(startedByInstance[id], j)
			}
		}
	}
	t.uploads.pruneLocked(func(uploads *jobUploads) bool {
		candidates := started
		if first := uploads.certainFirstImage(); first != "" && !uploads.claimed {
			candidates = startedByInstance[first]
		}
		return slices.ContainsFunc(candidates, func(j *job) bool {
			beganDuringPause := j.Paused && uploads.beganAt.After(j.pausedAt)
			return !beganDuringPause && j.mayHaveMade(uploads)
		})
	})
	return nil
}
