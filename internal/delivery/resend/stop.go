package resend

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// Orthanc delivers no job events while it stops, so the engine polls. A call into Orthanc 1.10
// can block until the stop callback has returned. Each phase therefore runs in a goroutine, and the
// stop waits for it only until a timeout.
const (
	stopPollInterval = 20 * time.Millisecond
	// settleTimeout bounds the settling of the jobs that ran. The journal keeps all other jobs.
	settleTimeout = 500 * time.Millisecond
	// handOverTimeout replaces settleTimeout with a shared database. This Orthanc may never
	// return, so it turns all of its jobs into labels. It also bounds finishWithheldOrders.
	handOverTimeout = 7 * time.Second
	// minLossesTimeout is the time for handing over the lost studies if the jobs have used up handOverTimeout.
	minLossesTimeout = 500 * time.Millisecond
	// closeJournalTimeout bounds the last write of the journal.
	closeJournalTimeout = time.Second
	// lateJobsTimeout bounds the wait for jobs that are still reading images from a slow database.
	lateJobsTimeout = 30 * time.Second
)

const handOverHint = "start this Orthanc again with the same DatabaseServerIdentifier; orthanc-oauth unsent then lists the remaining studies"

// Drain begins Orthanc's stop. It ends all resending, and waits until no job that may send to a
// configured server is queued or running, or until ctx ends. A job that a script's stop handler
// has submitted can thus still be delivered.
func (e *Engine) Drain(ctx context.Context) {
	defer e.rt.WithLock(e.rt.MarkStoppingLocked)
	e.rt.RunUntil(ctx, "drain", func(ctx context.Context) {
		_ = e.detectCapabilities() // They are normally known, and only affect what is recorded.
		e.tracker.BeginStop(ctx)
		e.awaitJobs(ctx, false)
	})
}

// Stop ends the jobs and stores the backlog. It follows Drain, after the proxy has cut its
// connections. Orthanc crashes if a STOW job outlives its stop, so queued jobs are cancelled.
func (e *Engine) Stop() {
	e.rt.RunFor(e.tracker.TimeToEndJobs(), "end jobs", func(ctx context.Context) { e.awaitJobs(ctx, true) })
	e.noteLateJobs()
	handOverEndsAt := time.Now().Add(handOverTimeout)
	e.settleAtStop()
	e.finishWithheldOrders(handOverEndsAt)
	caps := e.Capabilities()
	if caps.UsesLeases() {
		e.rt.RunFor(max(time.Until(handOverEndsAt), minLossesTimeout), "hand over losses", func(ctx context.Context) {
			e.awaitDeletions(ctx)
			if err := e.labels.HandOverLosses(ctx); err != nil {
				e.rt.Log.Warn("not all unsent studies could be handed over to the other Orthancs", "error", err, "hint", handOverHint)
			}
		})
	}
	if caps.Known && !caps.ReadOnly {
		e.rt.RunFor(closeJournalTimeout, "close journal", func(context.Context) {
			if err := e.rt.Journal.Close(caps.SharedDatabase); err != nil {
				e.rt.Log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", err)
			}
		})
	}
	e.rt.Tasks.Cancel()
}

// FinishStop follows Stop, and waits without a limit for the goroutines that Stop has left in slow calls. One
// of them may be storing the journal, or submitting a job that must not outlive the stop. It must not be
// used with an Orthanc whose calls can wait for the stop callback.
func (e *Engine) FinishStop() {
	_ = e.rt.Tasks.Close(context.Background()) // Without a deadline, Close cannot fail.
	ctx, cancel := context.WithTimeout(context.Background(), lateJobsTimeout)
	defer cancel()
	for ids := e.noteLateJobs(); ; {
		ids = slices.DeleteFunc(ids, e.endLateJob)
		if len(ids) == 0 || !taskgroup.Sleep(ctx, stopPollInterval) {
			return
		}
	}
}

// noteLateJobs adds the open jobs that send to a configured server to lateJobs, and returns a copy.
func (e *Engine) noteLateJobs() []string {
	e.rt.Lock()
	defer e.rt.Unlock()
	for j := range e.jobs.AllOpenLocked() {
		if j.IsIdentified() {
			e.lateJobs = append(e.lateJobs, j.ID())
		}
	}
	return slices.Clone(e.lateJobs)
}

// endLateJob cancels a job if it is queued. A running job fails by itself, because the proxy is closed.
func (e *Engine) endLateJob(id string) (isOver bool) {
	status, err := e.rt.Client.Job(id)
	if err != nil || status == nil {
		return true
	}
	if status.State == orthanc.JobPending {
		_ = e.rt.Client.CancelJob(id) // The next poll shows whether the job had started.
		return false
	}
	return status.State != orthanc.JobRunning
}

// settleAtStop enters the remaining jobs into the backlog, as far as time allows. Jobs that ran go
// first, because the confirmations of their uploads are only in memory.
func (e *Engine) settleAtStop() {
	hasRun := func(j *jobs.Job) bool { return j.HasStarted() || j.RanToEnd() }
	var idle bool
	e.rt.WithLock(func() {
		e.jobs.EndAllAtStopLocked()
		e.jobs.SettleFirstLocked(hasRun)
		idle = e.countPendingWritesLocked() == 0 && !e.jobs.HasEndedLocked((*jobs.Job).IsIdentified)
	})
	switch {
	case idle:
	case !e.Capabilities().UsesLeases():
		e.worker.AwaitRounds(context.Background(), settleTimeout, func() bool { return !e.jobs.HasEndedLocked(hasRun) })
	case !e.worker.AwaitRounds(context.Background(), handOverTimeout, func() bool { return e.jobs.EndedCountLocked()+e.countPendingWritesLocked() == 0 }):
		e.rt.Log.Warn("not all unsent studies could be handed over to the other Orthancs", "hint", handOverHint)
	}
}

// finishWithheldOrders waits until the orders that a user has cancelled, paused or dropped are done. The
// journal has no orders, so Forward would send their images after the next start.
func (e *Engine) finishWithheldOrders(deadline time.Time) {
	isFinished := func() bool { return !e.orders.IsFinishingWithheld() }
	if !e.rt.WithLockValue(isFinished) && !e.worker.AwaitRounds(context.Background(), time.Until(deadline), isFinished) {
		e.rt.Log.Warn("the stop could not store that a study was cancelled or dropped, so some of its images may still be forwarded",
			"hint", "to prevent that, turn Forward and Resend off before the next start, and then drop the study")
	}
}

// awaitJobs returns when PollOpenJobs finds no more work, or ctx ends.
func (e *Engine) awaitJobs(ctx context.Context, cancelQueued bool) {
	examined := map[string]bool{}
	for ctx.Err() == nil {
		busy := e.tracker.PollOpenJobs(ctx, cancelQueued) || e.sender.isSubmitting()
		if e.tracker.DiscoverJobs(ctx, examined) {
			continue
		}
		if !busy {
			return
		}
		taskgroup.Sleep(ctx, stopPollInterval)
	}
}

// awaitDeletions reads the labels once more, because another Orthanc may just have deleted
// instances that only this one knows to be unsent.
func (e *Engine) awaitDeletions(ctx context.Context) {
	var idle bool
	e.rt.WithLock(func() {
		idle = e.backlog.GroupCount() == 0
		e.labels.RefreshAtLocked(time.Time{})
	})
	if deadline, _ := ctx.Deadline(); !idle { // Half of the time is left for the offer.
		e.worker.AwaitRounds(ctx, time.Until(deadline)/2, e.labels.IsCurrentLocked)
	}
}
