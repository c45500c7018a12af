package resend

import (
	"slices"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/schedule"
)

// Package backlog decides what follows from a crash for large files. This file tells it of crashes, and stores
// enough before each job for the next process to notice one.

// NoteCrash records that another Orthanc on this database has ended without a stop, while it had an order.
func (e *Engine) NoteCrash() { e.rt.WithLock(e.backlog.NoteCrash) }

// prepareForCrash makes the next process notice if this one crashes. On a shared database, the lease does that.
func (r *orderRunner) prepareForCrash() {
	if caps := r.rt.Capabilities(); !r.hasOpenedJournal && !caps.SharedDatabase && !caps.ReadOnly {
		r.hasOpenedJournal = r.rt.Journal.Open() == nil // A database that cannot be written must not stop the sending.
	}
}

// listIfSuspect lists a taken order instead of sending it, if one of its files may have caused a crash.
func (r *orderRunner) listIfSuspect(o *orders.Order) (isSuspect bool, err error) {
	mayBeSuspect := r.rt.WithLockValue(func() bool { return r.backlog.PrecedesCrash(o.Request().ArrivedAt) })
	if !mayBeSuspect {
		return false, nil
	}
	result, err := r.locate(o)
	if err != nil || !slices.ContainsFunc(o.Images(), func(id string) bool { return backlog.IsLarge(backlog.FileOf(result.instances[id])) }) {
		return false, err
	}
	r.rt.Lock()
	defer r.rt.Unlock()
	if r.isListFullLocked(o.To().Hash) {
		r.orders.PutBack(o, schedule.RetryDelay)
		return true, nil
	}
	o.SkipJob(causeRestarted)
	result.listOrder(o.Images())
	return true, nil
}

// storeLargeJob returns when the database says that a batch with a large file is open. Orthanc can crash before
// the journal's own goroutine has written that. The study's metadata tells the Orthancs that cannot read this journal.
func (s *sender) storeLargeJob(b *batch) {
	isLarge := s.rt.WithLockValue(func() bool { return s.backlog.BeginLargeJob(b.content) })
	if isLarge { // A database that cannot be written must not stop the sending. Other steps report it.
		_ = s.rt.FlushJournal()
		_ = s.leases.WriteGroupDetails(b.content.Group().Key())
	}
}
