package jobs

import (
	"context"
	"maps"
	"time"

	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/seqs"
	"orthanc-oauth/internal/util/taskgroup"
)

// The plugin sees a request to cancel a job before Orthanc's filters, which may deny it. Orthanc shows
// the cancel of a running job only after its upload has ended, and that upload may be waiting for a
// busy archive. The tracker therefore watches whether the job still takes steps. A cancel by a script inside
// Orthanc passes no filter, so the plugin sees it only when the job has ended.
const (
	// storeCancelTimeout bounds how long a user's request to cancel a job waits for the database.
	storeCancelTimeout = 250 * time.Millisecond
	// cancelTimeout is how long Orthanc may take to act on the request. If the job is still queued or
	// takes a step after that time, Orthanc has denied the request.
	cancelTimeout = 2 * time.Second
	// stepTimeout is the time of three steps. A job that takes none for so long is being cancelled.
	stepTimeout = 1500 * time.Millisecond
	// cancelPollInterval differs from the half second of a step; see orthanc.Job.HasSteppedSince.
	cancelPollInterval = 200 * time.Millisecond
	// maxCancelWait bounds the watching of a job, and the wait of its upload.
	maxCancelWait = 5 * time.Second
)

// storeCancelRequest writes a request to cancel an open job to the journal at once. If Orthanc is
// killed just after it has confirmed the cancel, the job's instances are then held instead of resent.
func (t *Tracker) storeCancelRequest(id string) {
	isStored := t.rt.WithLockValue(func() bool {
		t.noteCancelRequestLocked(id)
		j := t.jobs.OpenLocked(id)
		return j != nil && j.IsIdentified()
	})
	if isStored {
		t.rt.RunFor(storeCancelTimeout, "store a cancel", func(context.Context) {
			_ = t.rt.FlushJournal() // After a failure, WriteJournal tries again and warns.
		})
	}
}

// noteCancelRequestLocked records that a user wants to cancel a job.
func (t *Tracker) noteCancelRequestLocked(id string) {
	if j := t.jobs.OpenLocked(id); j != nil {
		j.details.CancelRequested = true
		j.cancelRequestedAt = time.Now()
		t.jobs.saveLocked(j)
		t.watchCancelLocked(j)
	}
}

// watchCancelLocked starts to find out whether Orthanc has accepted the cancel of a running job.
// ConcurrentJobs bounds the goroutines for that.
func (t *Tracker) watchCancelLocked(j *Job) {
	if !j.details.CancelRequested || !j.details.Started || j.cancelAccepted || t.undecidedCancels[j] {
		return
	}
	t.undecidedCancels[j] = true
	t.rt.Tasks.Go("watch a cancel", func(ctx context.Context) {
		denied := false
		defer t.rt.WithLock(func() { t.decideCancelLocked(j, denied) })
		denied = t.keepsRunning(ctx, j)
	})
}

// keepsRunning reports whether a job takes a step after the time that Orthanc had to cancel it.
func (t *Tracker) keepsRunning(ctx context.Context, j *Job) bool {
	ctx, cancel := context.WithTimeout(ctx, maxCancelWait)
	defer cancel()
	var previous *orthanc.Job
	for steppedAt := time.Now(); time.Since(steppedAt) < stepTimeout; {
		status, err := t.rt.Client.Job(j.id)
		if err != nil || status == nil {
			return false
		}
		if status.State != orthanc.JobRunning {
			return status.HasEnded() && !status.IsCancelled()
		}
		if previous != nil && status.HasSteppedSince(previous) {
			steppedAt = time.Now()
			requestedAt := t.rt.WithLockValue(func() time.Time { return j.cancelRequestedAt })
			if steppedAt.Sub(requestedAt) > cancelTimeout {
				return true
			}
		}
		previous = status
		if !taskgroup.Sleep(ctx, cancelPollInterval) {
			break
		}
	}
	return false
}

// decideCancelLocked forgets a request that was denied. Otherwise it tells the proxy not to repeat
// the job's upload, if it is clear which upload that is.
func (t *Tracker) decideCancelLocked(j *Job, denied bool) {
	delete(t.undecidedCancels, j)
	if t.jobs.OpenLocked(j.id) != j {
		return
	}
	if denied {
		j.details.CancelRequested = false
		t.jobs.saveLocked(j)
		return
	}
	j.cancelAccepted = true
	t.uploads.CancelUploadOf(j.Facts())
}

// AwaitCancel implements upload.Policy.AwaitCancel.
func (t *Tracker) AwaitCancel(uploads *proof.Uploads) {
	ctx, cancel := context.WithTimeout(t.rt.Tasks.Context(), maxCancelWait)
	defer cancel()
	for t.isCancelUndecided(uploads) {
		if !taskgroup.Sleep(ctx, cancelPollInterval) {
			return
		}
	}
}

func (t *Tracker) isCancelUndecided(uploads *proof.Uploads) bool {
	t.rt.Lock()
	defer t.rt.Unlock()
	return seqs.Any(maps.Keys(t.undecidedCancels), func(j *Job) bool { return j.Facts().MayHaveMade(uploads) })
}
