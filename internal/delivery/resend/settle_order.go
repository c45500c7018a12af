package resend

import (
	"slices"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
)

// settleOrder enters the images that the job of an order has not delivered into the backlog.
func (s *settlement) settleOrder(undelivered []string) {
	j, o := s.job, orderOf(s.job)
	defer s.confirmAwaitedImages(o)
	if len(undelivered) == 0 {
		s.orders.End(o)
		return
	}
	if wasStopped := s.rt.IsStoppingLocked() && (j.End() == jobs.EndInterrupted || j.End() == jobs.EndFailed); wasStopped && !o.IsCancelled() {
		// The caller repeats the order after the restart, but cannot find a deleted image again.
		s.recordDeleted(s.deletedOf(undelivered))
		s.orders.PutBack(o, 0)
		return
	}
	s.listOrder(undelivered)
	if s.failure.ConcernsWholeStudy() { // The other orders then share the delay and the size of the next attempt.
		s.orders.ListStudy(o.StudyKey(), s.cause())
	}
	s.backlog.SplitOrder(j.To().Hash, undelivered, s.failure)
}

// confirmAwaitedImages counts the delivered images of an order that has ended in the progress of a resend.
// An image that has been overwritten also waits for the order with its new file.
func (s *settlement) confirmAwaitedImages(o *orders.Order) {
	ledger := &s.requests.ledger
	if ledger.Counts().Remaining == 0 {
		return
	}
	stillOrdered := s.orders.ByImage(o.StudyKey())
	for _, id := range s.job.Instances() {
		if s.evidence.IsDelivered(id) && stillOrdered[id] == nil {
			ledger.Confirm(o.StudyKey(), id, false)
		}
	}
}

// listOrder enters images of an order into the backlog, and ends the order.
func (s *settlement) listOrder(images []string) {
	o := orderOf(s.job)
	if o.IsDropped() {
		s.orders.End(o)
		return
	}
	// The order may have been made before the drop, as on another Orthanc.
	isSkipped := func(id string) bool { return s.dropRecords[o.Study()].SkipsChange(o.To().Server, id, o.Request().Seq) }
	s.recordUndelivered(slices.DeleteFunc(o.WithoutSettled(images), isSkipped))
	s.orders.EndListed(o)
}

// deletedOf returns those of the instances that Orthanc no longer has.
func (s *settlement) deletedOf(ids []string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return s.instances[id] != nil })
}
