package jobs

import (
	"cmp"
	"container/list"
	"context"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/util/seqs"
)

// delivery names one instance on its way to one destination.
type delivery struct{ hash, instance string }

// maxRecentJobs bounds the ended jobs that are remembered. Orthanc remembers ten by default.
const maxRecentJobs = 500

// Table holds the jobs that the engine follows, from their submission until they are settled.
type Table struct {
	rt      *runloop.Runtime
	uploads *proof.Log

	open          map[string]*Job
	queue         list.List // It holds the open jobs in the order of their submission.
	sweepPosition *list.Element
	deliveries    map[delivery][]*Job // It holds the jobs that are not yet settled.
	ended         []*Job              // These jobs wait to be settled.
	recent        map[string]*Job     // These jobs have ended, and a user may still resubmit them.
	recentOrder   []string
	failing       map[*Job]bool // These jobs are not yet settled, and may add instances to the backlog.
}

// NewTable returns an empty table.
func NewTable(rt *runloop.Runtime, uploads *proof.Log) *Table {
	return &Table{
		rt:         rt,
		uploads:    uploads,
		open:       map[string]*Job{},
		deliveries: map[delivery][]*Job{},
		recent:     map[string]*Job{},
		failing:    map[*Job]bool{},
	}
}

// registerLocked starts to follow a job.
func (t *Table) registerLocked(j *Job) {
	t.open[j.id] = j
	j.position = t.queue.PushBack(j)
	t.indexDeliveriesLocked(j)
	t.saveLocked(j)
}

func (t *Table) indexDeliveriesLocked(j *Job) {
	for _, instance := range j.details.Instances {
		key := delivery{j.details.To.Hash, instance}
		t.deliveries[key] = append(t.deliveries[key], j)
	}
}

func (t *Table) unindexDeliveriesLocked(j *Job) {
	for _, instance := range j.details.Instances {
		key := delivery{j.details.To.Hash, instance}
		if t.deliveries[key] = slices.DeleteFunc(t.deliveries[key], func(other *Job) bool { return other == j }); len(t.deliveries[key]) == 0 {
			delete(t.deliveries, key)
		}
	}
}

// identifyLocked sets the destination and the instances of an open job.
func (t *Table) identifyLocked(j *Job, to archives.Destination, instances, studies []string) {
	seen := make(map[string]bool, len(instances))
	j.details.To = to
	j.details.Studies = studies
	j.details.Instances = slices.DeleteFunc(instances, func(id string) bool {
		repeated := seen[id] // A job can name an instance and also its study.
		seen[id] = true
		return repeated
	})
	t.indexDeliveriesLocked(j)
	t.saveLocked(j)
}

// attachLocked links a submission to the job that Orthanc has made of it. The tracker may have seen the
// job first, but only the worker, which is the caller, can have settled it.
func (t *Table) attachLocked(own *Submission, work any, id string, to archives.Destination, instances []string) *Job {
	j := cmp.Or(t.open[id], t.recent[id])
	if j == nil {
		j = &Job{id: id, details: jobDetails{SubmittedAt: own.createdAt}}
		t.registerLocked(j)
	}
	if j.details.To != to { // The tracker knows only the server's name, whose Url may just have changed.
		t.unindexDeliveriesLocked(j)
		t.identifyLocked(j, to, instances, nil)
	}
	own.job = j
	j.own = own
	j.work = work
	return j
}

// AttachResendLocked follows the job that Orthanc has made of a batch.
func (t *Table) AttachResendLocked(own *Submission, batch any, id string, to archives.Destination, instances []string) {
	j := t.attachLocked(own, batch, id, to, instances)
	j.details.Resend = true
	t.saveLocked(j)
}

// AttachOrderLocked follows the job that Orthanc has made of an order.
func (t *Table) AttachOrderLocked(own *Submission, order any, id string, to archives.Destination, instances []string) {
	j := t.attachLocked(own, order, id, to, instances)
	j.details.Studies = []string{own.study}
	t.saveLocked(j)
}

// RestoreLocked takes over a job from the journal of an earlier process, given the fields of its key, and ends it. It
// reports false if the record is damaged, or is not that of a job.
func (t *Table) RestoreLocked(key []string, value json.RawMessage) (isRead bool) {
	var details jobDetails
	if key[0] != journal.JobRecord || len(key) != 2 || json.Unmarshal(value, &details) != nil {
		return false
	}
	j := &Job{id: key[1], details: details, restored: true}
	t.registerLocked(j)
	t.endLocked(j, j.endAtStop(), time.Now())
	return true
}

// saveLocked stores a job in the journal, unless its content will never be known. The job of an order is
// not stored, because the caller repeats the order after a restart.
func (t *Table) saveLocked(j *Job) {
	switch {
	case j.isForOrder():
		t.rt.Journal.Remove(journal.Key(journal.JobRecord, j.id))
	case j.IsIdentified() || t.rt.CapabilitiesLocked().TracksFailedJobs:
		t.rt.Journal.Put(journal.Key(journal.JobRecord, j.id), j.details)
	}
}

// endLocked hands a job over to the worker, which settles it.
func (t *Table) endLocked(j *Job, end End, at time.Time) {
	t.unregisterLocked(j)
	j.end = end
	j.endedAt = at
	if end == EndCancelled { // The worker may be busy, and a crash must not undo the cancel.
		j.details.Cancelled = true
		t.saveLocked(j)
	}
	t.ended = append(t.ended, j)
	t.SetFailingLocked(j, end != EndSucceeded && end != EndCancelled)
	if t.recent[j.id] == nil {
		t.recentOrder = append(t.recentOrder, j.id)
	}
	t.recent[j.id] = j
	// During the stop, a forgotten job that the engine has cancelled would look like a user's cancel.
	if len(t.recentOrder) > maxRecentJobs && !t.rt.IsStoppingLocked() {
		if oldest := t.recent[t.recentOrder[0]]; oldest.uploads != nil && t.open[oldest.id] == nil {
			t.uploads.Remove(oldest.uploads)
		}
		delete(t.recent, t.recentOrder[0])
		t.recentOrder = t.recentOrder[1:]
	}
	t.rt.WakeWorker()
}

func (t *Table) unregisterLocked(j *Job) {
	if t.sweepPosition == j.position {
		t.sweepPosition = j.position.Next()
	}
	t.queue.Remove(j.position)
	delete(t.open, j.id)
}

// ReleaseLocked removes the traces of a job whose result is in the backlog.
func (t *Table) ReleaseLocked(j *Job) {
	t.SetFailingLocked(j, false)
	t.unindexDeliveriesLocked(j)
	if t.open[j.id] == nil { // Otherwise the job has been resubmitted.
		t.rt.Journal.Remove(journal.Key(journal.JobRecord, j.id))
	}
	if j.end == EndSucceeded {
		// Orthanc cannot resubmit the job, so nothing of it is needed again. Uploads that were only
		// guessed to be its own may still prove something for another job.
		if j.uploads != nil && (j.IsIdentified() || !t.rt.CapabilitiesLocked().TracksFailedJobs) {
			t.uploads.Remove(j.uploads)
		}
		j.details = jobDetails{To: j.details.To, SubmittedAt: j.details.SubmittedAt}
		j.proofs = nil
		j.uploads = nil
		j.own = nil
		j.work = nil
	}
}

// discardLocked stops following an open job that has turned out to be of no interest.
func (t *Table) discardLocked(j *Job) {
	t.unregisterLocked(j)
	t.ReleaseLocked(j)
}

// EndAllAtStopLocked ends the jobs that are still open when Orthanc stops.
func (t *Table) EndAllAtStopLocked() {
	for t.queue.Len() > 0 {
		j := t.queue.Front().Value.(*Job)
		t.endLocked(j, j.endAtStop(), time.Now())
	}
}

// OpenLocked returns the open job with an id, or nil.
func (t *Table) OpenLocked(id string) *Job { return t.open[id] }

// RecentLocked returns the job that has last ended under an id, or nil if none is remembered.
func (t *Table) RecentLocked(id string) *Job { return t.recent[id] }

// AllOpenLocked yields the open jobs in the order of their submission. The caller must not end them.
func (t *Table) AllOpenLocked() iter.Seq[*Job] {
	return func(yield func(*Job) bool) {
		for position := t.queue.Front(); position != nil; position = position.Next() {
			if !yield(position.Value.(*Job)) {
				return
			}
		}
	}
}

func (t *Table) openIDs() []string {
	t.rt.Lock()
	defer t.rt.Unlock()
	ids := make([]string, 0, len(t.open))
	for j := range t.AllOpenLocked() {
		ids = append(ids, j.id)
	}
	return ids
}

// nextInSweep returns the open jobs in turn. After the last one, it finds none unless mayRestart is true.
func (t *Table) nextInSweep(mayRestart bool) (id string, found bool) {
	t.rt.Lock()
	defer t.rt.Unlock()
	position := t.sweepPosition
	if position == nil && mayRestart {
		position = t.queue.Front()
	}
	if position == nil {
		return "", false
	}
	t.sweepPosition = position.Next()
	return position.Value.(*Job).id, true
}

// HasSimultaneousJobLocked reports whether a job is open, or has succeeded at about the time when this one ended.
func (t *Table) HasSimultaneousJobLocked(ended *Job) bool {
	return len(t.open) > 0 || seqs.Any(maps.Values(t.recent), func(j *Job) bool {
		return j.end == EndSucceeded && j.endedAt.After(ended.endedAt.Add(-proof.JobEndDelay))
	})
}

// EndedCountLocked returns the number of jobs that wait to be settled.
func (t *Table) EndedCountLocked() int { return len(t.ended) }

// EndedCount returns the number of jobs that wait to be settled.
func (t *Table) EndedCount() int { return t.rt.WithLockValue(t.EndedCountLocked) }

// HasEndedLocked reports whether one of the jobs that wait to be settled passes a test.
func (t *Table) HasEndedLocked(test func(*Job) bool) bool {
	return slices.ContainsFunc(t.ended, test)
}

// FirstEnded returns the job to settle next, which must exist. It stays queued until DequeueEnded.
func (t *Table) FirstEnded() *Job {
	t.rt.Lock()
	defer t.rt.Unlock()
	return t.ended[0]
}

// DequeueEnded takes a job out of those that wait to be settled, or with again moves it behind them.
func (t *Table) DequeueEnded(j *Job, again bool) {
	t.rt.Lock()
	defer t.rt.Unlock()
	i := slices.Index(t.ended, j) // It is not 0 only after SettleFirstLocked.
	t.ended[i] = t.ended[0]
	t.ended = t.ended[1:]
	if again {
		t.ended = append(t.ended, j)
	}
}

// SettleFirstLocked moves the ended jobs that pass a test ahead of the others.
func (t *Table) SettleFirstLocked(test func(*Job) bool) {
	first := seqs.Select(slices.Values(t.ended), test)
	t.ended = append(first, slices.DeleteFunc(t.ended, test)...)
}

// SendingLocked returns the jobs with an instance and a destination that are not yet settled. The
// caller must not change the result.
func (t *Table) SendingLocked(hash, instance string) []*Job {
	return t.deliveries[delivery{hash, instance}]
}

// HasActiveJobLocked reports whether a job that is neither paused nor settled has an instance.
func (t *Table) HasActiveJobLocked(hash, instance string) bool {
	return slices.ContainsFunc(t.SendingLocked(hash, instance), func(j *Job) bool { return !j.details.Paused })
}

// IsFailingLocked reports whether a job that is not yet settled may add instances to the backlog.
func (t *Table) IsFailingLocked(j *Job) bool { return t.failing[j] }

// SetFailingLocked notes whether a job may add instances to the backlog.
func (t *Table) SetFailingLocked(j *Job, failing bool) {
	if failing {
		t.failing[j] = true
	} else {
		delete(t.failing, j)
	}
}

// BeingReadLocked returns the jobs of users that have failed, but whose instances are not yet in the
// backlog. Looking up the instances of a large job takes seconds, and Orthanc's event can be late.
func (t *Table) BeingReadLocked() []*Job {
	return seqs.Select(maps.Keys(t.failing), func(j *Job) bool { return !j.details.Resend && t.rt.CapabilitiesLocked().TracksFailedJobs })
}

// PruneUploads forgets old uploads. It keeps those of a job for as long as the job is open, however
// long it is paused.
func (t *Table) PruneUploads(context.Context) error {
	t.rt.Lock()
	defer t.rt.Unlock()
	var started []*proof.Job
	for _, j := range slices.Concat(slices.Collect(maps.Values(t.open)), t.ended) {
		if j.IsIdentified() && (j.HasRun() || !j.pausedAt.IsZero() || j.uploads != nil) {
			started = append(started, j.Facts())
		}
	}
	t.uploads.Prune(started)
	return nil
}
