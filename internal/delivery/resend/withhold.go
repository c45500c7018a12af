package resend

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/util/seqs"
)

// A job of the engine can wait for one of Orthanc's workers for any length of time, and cannot be changed
// meanwhile. This file decides, when its upload begins, whether all of its images are still wanted. If they
// are not, the proxy refuses the upload, and the images that are still wanted get a new job.

// freshBatchAge is the age up to which the labels that were read for a batch still count as current.
const freshBatchAge = time.Second

// isWithheldLocked reports whether the job with this upload.BatchHeader must not begin an upload. A job that
// the engine is not waiting for has been submitted or resubmitted by a user, and is always sent.
func (s *sender) isWithheldLocked(id string) bool {
	if b := s.batches[id]; b != nil {
		return s.backlog.HasShrunk(b.content) || b.hasLostLabel || s.hasCancelledJobLocked(b.content.Group().StudyKey())
	}
	if o := s.orders.FindSubmitted(id); o != nil {
		return o.IsDropped() || o.IsCancelled() || o.HasSettled() || s.hasCancelledJobLocked(o.StudyKey())
	}
	return false
}

// readOthersDecisions precedes isWithheldLocked. On a shared database, it makes one call to Orthanc. If that
// fails, only this Orthanc's own knowledge counts.
func (s *sender) readOthersDecisions(id string) {
	var b *batch
	var o *orders.Order
	s.rt.WithLock(func() {
		b = s.batches[id]
		o = s.orders.FindSubmitted(id)
	})
	if b != nil {
		s.readLabel(b)
	}
	s.readMark(o)
}

// hasCancelledJobLocked reports whether one of the engine's jobs for a study is being cancelled. It takes
// seconds to learn whether Orthanc has accepted a cancel, and no upload of the study may begin meanwhile.
func (s *sender) hasCancelledJobLocked(key studyKey) bool {
	return seqs.Any(s.allSubmissionsLocked(), func(own *jobs.Submission) bool { return own.IsOf(key) && own.Job().IsBeingCancelled() })
}

// readLabel notes whether another Orthanc has removed the label of a batch while its job was queued. In
// a large database, the next refresh can be minutes away. One image stands for all, to keep this cheap.
func (s *sender) readLabel(b *batch) {
	var ref backlog.LabelRef
	var found bool
	s.rt.WithLock(func() {
		if s.rt.CapabilitiesLocked().UsesLeases() && time.Since(b.CreatedAt()) >= freshBatchAge {
			ref, found = b.content.SampleLabel()
		}
	})
	if !found {
		return
	}
	info, err := s.rt.Client.Instance(ref.Instance)
	if err == nil && info != nil && !slices.Contains(info.Labels, ref.Label) {
		s.rt.WithLock(func() { b.hasLostLabel = true })
	}
}

// readMark notes which images of a taken order another Orthanc has dropped, listed or delivered. The order
// may be nil.
func (s *state) readMark(o *orders.Order) {
	if o == nil {
		return
	}
	if readMark := s.rt.WithLockValue(o.Request).ReadMark; readMark != nil {
		mark := readMark()
		s.rt.WithLock(func() { o.NoteSettled(mark.Settled) })
	}
}

// applyRefusal ends a job whose upload was withheld. That is no failure, so the images that are still
// wanted get a new job without a delay.
func (s *settlement) applyRefusal(undelivered []string) {
	switch o := orderOf(s.job); {
	case o == nil:
		s.sender.endBatchLocked(batchOf(s.job), s.backlog.Abandon)
	case o.IsCancelled():
		s.listOrder(undelivered)
	default:
		s.orders.PutBack(o, 0) // This ends an order that was dropped.
	}
}
