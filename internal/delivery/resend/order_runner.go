package resend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

const (
	// maxWaitingImages is the number of waiting images of one destination from which an outage lists no
	// further orders. It bounds the memory and the labels in the database.
	maxWaitingImages = 100_000
	// maxPendingWrites makes the listing wait for its labels, which would otherwise delay all other writes.
	maxPendingWrites = 1000
)

// orderRunner submits, lists and finishes orders. Only the worker uses it.
type orderRunner struct {
	*state
	orders  *orders.Queue
	jobs    *jobs.Table
	settler *settler

	hasOpenedJournal bool
}

// run claims a taken order and acts on it. If that is not possible now, the order waits again.
func (r *orderRunner) run(o *orders.Order, act func(*orders.Order) error) error {
	var claimed bool
	err := r.rt.RunRecovering("carry out an order", func() (err error) {
		if claimed, err = r.claim(o); err != nil || !claimed {
			return err
		}
		return act(o)
	})
	r.rt.Lock()
	defer r.rt.Unlock()
	switch {
	case errors.Is(err, ErrBusy):
		r.orders.Rest(o.To().Hash, runloop.RoundInterval)
		r.orders.PutBack(o, 0)
		return nil
	case err != nil:
		r.orders.PutBack(o, 2*runloop.ErrorPause) // The step pauses too, and then tries another order.
	case !claimed:
		r.orders.PutBack(o, orthanc.LeasePollInterval)
	}
	return err
}

// claim reports whether an order may be sent or listed now, and takes out the images that need neither.
func (r *orderRunner) claim(o *orders.Order) (claimed bool, err error) {
	hasLease := false
	if o.Request().Claim != nil {
		if hasLease, err = o.Request().Claim(); err != nil {
			return false, err
		}
	}
	if !hasLease {
		// A part of an order needs no claim of its own. A cancelled order must not wait for the lease, because
		// the Orthanc that has it would send the images meanwhile.
		if o.Request().Claim != nil && !o.IsCancelled() {
			return false, nil
		}
		r.readMark(o)
	}
	r.rt.Lock()
	defer r.rt.Unlock()
	var held []string // They are ordered again if a slow stop has stored their hold, but not the mark.
	if arrivalOf := o.Request().ArrivalOf; arrivalOf != nil {
		held = r.backlog.FindEarlierHolds(o.StudyKey(), o.Images(), arrivalOf)
	}
	o.NoteSettled(held)
	o.RemoveSettled()
	isLeftToNextStart := r.rt.IsStoppingLocked() && !o.Request().ListOnly && !o.IsCancelled()
	return !o.IsDropped() && !isLeftToNextStart, nil
}

// submit starts the job of an order.
func (r *orderRunner) submit(o *orders.Order) error {
	if o.IsCancelled() { // It could not be listed at the time of the cancel.
		return r.list(o)
	}
	if isSuspect, err := r.listIfSuspect(o); isSuspect || err != nil {
		return err
	}
	if isListed, err := r.listUnlessSelected(o); isListed {
		return err
	}
	if err := r.trim(o); err != nil {
		return err
	}
	r.prepareForCrash()
	id, err := r.rt.Client.SubmitStow(r.cfg.ServersURI+"/"+o.To().Server, o.Images(), batchPriority, map[string]string{upload.BatchHeader: o.Submission().ID()})
	if err != nil {
		return r.handleRejectedJob(o, err)
	}
	r.rt.WithLock(func() { r.jobs.AttachOrderLocked(o.Submission(), o, id, o.To(), slices.Clone(o.Images())) })
	return nil
}

// handleRejectedJob lists the images of a job that Orthanc has not accepted. If some of them have been
// deleted, that was the reason, and the others wait for a new job.
func (r *orderRunner) handleRejectedJob(o *orders.Order, rejection error) error {
	result, err := r.locate(o)
	if err != nil {
		return err
	}
	r.rt.Lock()
	defer r.rt.Unlock()
	deleted := result.deletedOf(o.Images())
	if len(deleted) == 0 || len(deleted) == len(o.Images()) {
		o.SetCause(cause.Text(fmt.Sprintf("Orthanc did not accept a job for server %q: %v", o.To().Server, rejection)))
		result.listOrder(o.Images())
		return nil
	}
	result.recordDeleted(deleted)
	r.orders.PutBackWithout(o, deleted)
	return nil
}

// locate looks up the images of an order, and returns a settlement as for a job that has failed.
func (r *orderRunner) locate(o *orders.Order) (*settlement, error) {
	instances, err := r.rt.Client.LocateInstances(o.Images())
	j := jobs.NewUnsent(o.Submission(), o, o.To(), o.Study(), o.Images())
	failure := schedule.Failure{Kind: schedule.OrderJob, HasNoUpload: true}
	result := &settlement{settler: r.settler, job: j, failure: failure, evidence: proof.WithoutUpload(), instances: instances}
	return result, cmp.Or(err, result.readDrops())
}

// list enters the images of an order into the backlog without a job.
func (r *orderRunner) list(o *orders.Order) error {
	result, err := r.locate(o)
	if err != nil {
		return err
	}
	r.rt.Lock()
	defer r.rt.Unlock()
	if o.Request().RolledBack {
		result.listOrder(result.deletedOf(o.Images()))
	} else {
		result.listOrder(o.Images())
	}
	return nil
}

// listOrders lists the orders that cannot be sent now. It returns as soon as a job has ended, so that
// listing does not delay the next one.
func (r *orderRunner) listOrders(ctx context.Context) error {
	endedJobs := r.jobs.EndedCount()
	candidates := r.rt.WithLockValue(func() []*orders.Order {
		return r.orders.FindUnblocked(func(hash string) bool { return !r.causeOfListingLocked(hash).IsZero() })
	})
	for ctx.Err() == nil && r.jobs.EndedCount() <= endedJobs {
		var o *orders.Order
		r.rt.WithLock(func() {
			o = r.orders.TakeNextToList()
			for ; o == nil && len(candidates) > 0; candidates = candidates[1:] {
				reason := r.causeOfListingLocked(candidates[0].To().Hash)
				if !reason.IsZero() && r.orders.TakeForListing(candidates[0], reason, !reason.Is(cause.ForwardOff)) {
					o = candidates[0]
				}
			}
		})
		if o == nil {
			break
		}
		if err := r.run(o, r.list); err != nil {
			return err
		}
		r.rt.WakeWorker() // Further orders may be waiting for this one's labels.
	}
	return nil
}

// causeOfListingLocked says why the waiting orders of a destination are to be listed now, or returns "".
func (r *orderRunner) causeOfListingLocked(hash string) cause.Cause {
	archive := r.servers.Archive(hash)
	mustWait := r.backlog.PendingWrites() >= maxPendingWrites || r.orders.IsResting(hash)
	switch {
	case !r.rt.IsLoadedLocked(), r.rt.IsStoppingLocked(), mustWait:
		return cause.Cause{}
	case !r.servers.Forwards(hash):
		return causeForwardTurnedOff
	case archive.Schedule().IsDown() && !r.isListFullLocked(hash):
		return archive.LastCause()
	}
	return cause.Cause{}
}

func (s *state) isListFullLocked(hash string) bool {
	return s.backlog.WaitingCount(hash) >= s.waitingLimit
}

// finishOrders tells the callers which orders are done. An order with unsent images is done only when the
// journal has them, and on a shared database the labels, because this Orthanc may never return.
func (r *orderRunner) finishOrders(context.Context) (err error) {
	listed := map[*orders.Order]bool{}
	r.rt.WithLock(func() {
		for o := range r.orders.Ended() {
			if o.HasListed() && !r.lacksLabelsLocked(o) {
				listed[o] = true
			}
		}
	})
	if len(listed) > 0 {
		err = r.rt.FlushJournal()
	}
	done := r.rt.WithLockValue(func() []*orders.Order {
		return r.orders.RemoveEnded(func(o *orders.Order) bool { return !o.HasListed() || listed[o] && err == nil })
	})
	for _, o := range done {
		o.ReportDone()
	}
	return runloop.IgnoreClosedJournal(err)
}

func (r *orderRunner) lacksLabelsLocked(o *orders.Order) bool {
	lacksLabel := func(id string) bool { return r.backlog.LacksLabel(o.To().Hash, id) }
	return r.rt.CapabilitiesLocked().UsesLeases() && slices.ContainsFunc(o.Images(), lacksLabel)
}

// trim reduces a taken order to the images of one job, and lets the others wait as an order of their own.
// It calls Orthanc only if the archive has a limit.
func (r *orderRunner) trim(o *orders.Order) (err error) {
	limit := r.rt.WithLockValue(func() schedule.Size { return r.servers.Archive(o.To().Hash).Schedule().FirstLimit(time.Now()) })
	if limit == (schedule.Size{}) || len(o.Images()) == 1 {
		return nil
	}
	instances := o.KnownInstances()
	if instances == nil {
		if instances, err = r.rt.Client.LocateInstances(o.Images()); err != nil {
			return err
		}
	}
	chosen, others := schedule.FillJob(limit, o.Images(), func(id string) schedule.File { return backlog.FileOf(instances[id]) })
	if len(others) == 0 {
		return nil
	}
	r.rt.WithLock(func() { r.orders.Divide(o, chosen, others, instances) })
	return nil
}
