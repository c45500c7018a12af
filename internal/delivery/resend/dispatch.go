package resend

import (
	"context"
	"iter"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/util/seqs"
)

// dispatcher starts the automatic jobs. It shows the orders and the waiting groups of a destination to
// that destination's schedule, and submits what the schedule chooses. Only the worker uses it.
type dispatcher struct {
	*state
	orders *orders.Queue
	jobs   *jobs.Table
	sender *sender
	runner *orderRunner
}

// startJobs starts one job for each destination in turn, for as long as any has room and work.
func (d *dispatcher) startJobs(ctx context.Context) error {
	var destinations []archives.Destination
	d.rt.WithLock(func() {
		for hash, to := range d.servers.All() {
			hasWork := d.backlog.WaitingCount(hash) > 0 || d.orders.HasWaiting(hash)
			if hasWork && d.servers.IsAutomatic(hash) {
				destinations = append(destinations, to)
			}
		}
	})
	for len(destinations) > 0 && ctx.Err() == nil {
		to := destinations[0]
		destinations = destinations[1:]
		switch work := d.takeNext(to).(type) {
		case nil:
			continue
		case *batch:
			d.sender.startBatch(work)
		case *orders.Order:
			if err := d.runner.run(work, d.runner.submit); err != nil {
				return err
			}
		}
		destinations = append(destinations, to)
	}
	return nil
}

// takeNext returns the *orders.Order or the *batch to send now, or nil.
func (d *dispatcher) takeNext(to archives.Destination) any {
	isRegistered := d.cfg.IsRegistered(to.Server)
	d.rt.Lock()
	defer d.rt.Unlock()
	if d.rt.IsStoppingLocked() || !d.servers.Has(to) {
		return nil
	}
	// A retry reports that the server is missing. That must not count as the attempt of an untried study.
	isAvailable := func(s schedule.Study) bool { return (isRegistered || !s.IsUntried) && d.isAvailableLocked(s) }
	next, turn := d.servers.Archive(to.Hash).Schedule().Next(time.Now(), d.sender.loadLocked(to.Hash), d.studiesLocked(to.Hash), isAvailable)
	switch work := next.Work.(type) {
	case *orders.Order:
		d.orders.TakeForJob(work, turn)
		return work
	case *backlog.Group:
		return d.sender.addBatchLocked(d.backlog.Open(work), turn)
	}
	return nil
}

// studiesLocked yields everything that waits for a destination.
func (d *dispatcher) studiesLocked(hash string) iter.Seq[schedule.Study] {
	return func(yield func(schedule.Study) bool) {
		for study := range d.backlog.Studies(hash, d.startedAt) {
			if !yield(study) {
				return
			}
		}
		if !d.servers.Forwards(hash) || d.orders.IsResting(hash) {
			return
		}
		for o := range d.orders.Waiting(hash) {
			if !yield(o.AsStudy()) {
				return
			}
		}
	}
}

// isAvailableLocked reports whether a job could start now. An order waits while another job is sending one
// of its images, because that job may have the file from before a correction, which must not arrive last.
func (d *dispatcher) isAvailableLocked(s schedule.Study) bool {
	if o, isOrder := s.Work.(*orders.Order); isOrder {
		isBeingSent := func(id string) bool { return d.jobs.HasActiveJobLocked(o.To().Hash, id) }
		limit := d.servers.Archive(o.To().Hash).Schedule().FirstLimit(time.Now())
		return !slices.ContainsFunc(o.Images(), isBeingSent) && !d.sender.awaitsOwnJobLocked(o.StudyKey(), limit)
	}
	return d.backlog.IsAvailable(s.Work.(*backlog.Group))
}

// hasWaitingStudyLocked reports whether a study would be sent to a destination now if a job could start.
func (d *dispatcher) hasWaitingStudyLocked(hash string) bool {
	awaitsWorker := func(own *jobs.Submission) bool { return own.IsFor(hash) && own.Uploads() == nil }
	if seqs.Any(d.sender.allSubmissionsLocked(), awaitsWorker) { // The job is still in Orthanc's queue.
		return true
	}
	if !d.servers.IsAutomatic(hash) {
		return false
	}
	now := time.Now()
	return seqs.Any(d.studiesLocked(hash), func(s schedule.Study) bool { return !now.Before(s.NotBefore) && d.isAvailableLocked(s) })
}
