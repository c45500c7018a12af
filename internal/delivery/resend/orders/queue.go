package orders

import (
	"iter"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/util/seqs"
)

// Queue holds the open orders. Each is in exactly one of four places, and only the methods of this
// type move it. Package forward bounds their number, and the mutex guards them.
type Queue struct {
	waiting map[string]map[*Order]bool // by the hash of the destination. They wait for their turn.
	toList  []*Order                   // They are to be listed, whatever the state of the archive.
	taken   map[*Order]bool            // They are being listed, or their job has yet to be settled.
	ended   []*Order                   // The caller has yet to be told.

	byStudy   map[progress.Study][]*Order // It is an index of the orders that have not ended.
	restUntil map[string]time.Time        // by the hash. No order is claimed before then.
}

// NewQueue returns an empty queue.
func NewQueue() *Queue {
	return &Queue{
		waiting:   map[string]map[*Order]bool{},
		taken:     map[*Order]bool{},
		byStudy:   map[progress.Study][]*Order{},
		restUntil: map[string]time.Time{},
	}
}

// Add lets an order wait for its turn, or for being listed.
func (q *Queue) Add(o *Order) {
	if key := o.StudyKey(); !slices.Contains(q.byStudy[key], o) {
		q.byStudy[key] = append(q.byStudy[key], o)
	}
	if o.request.ListOnly {
		q.toList = append(q.toList, o)
		return
	}
	if q.waiting[o.to.Hash] == nil {
		q.waiting[o.to.Hash] = map[*Order]bool{}
	}
	q.waiting[o.to.Hash][o] = true
}

func (q *Queue) removeWaiting(o *Order) (wasWaiting bool) {
	waiting := q.waiting[o.to.Hash]
	wasWaiting = waiting[o]
	delete(waiting, o)
	if len(waiting) == 0 {
		delete(q.waiting, o.to.Hash) // A map never shrinks.
	}
	return wasWaiting
}

// Withdraw removes a waiting order, unless a part of it has been sent. It also keeps a cancelled order,
// because the one that replaced it would be sent.
func (q *Queue) Withdraw(o *Order) bool {
	if o.parts != nil || o.isCancelled || !q.removeWaiting(o) {
		return false
	}
	q.unindex(o)
	return true
}

func (q *Queue) unindex(o *Order) {
	key := o.StudyKey()
	q.byStudy[key] = slices.DeleteFunc(q.byStudy[key], func(other *Order) bool { return other == o })
	if len(q.byStudy[key]) == 0 {
		delete(q.byStudy, key)
	}
}

// ByImage returns the orders of a study that have not ended, by their images.
func (q *Queue) ByImage(key progress.Study) map[string]*Order {
	orders := map[string]*Order{}
	for _, o := range q.byStudy[key] {
		for _, image := range o.request.Images {
			orders[image] = o
		}
	}
	return orders
}

// ToSend returns the orders of a study whose images are still to be sent.
func (q *Queue) ToSend(key progress.Study) []*Order {
	return slices.DeleteFunc(slices.Clone(q.byStudy[key]), func(o *Order) bool { return o.request.ListOnly })
}

// TakeForJob takes a waiting order, and gives it a submission.
func (q *Queue) TakeForJob(o *Order, turn schedule.Turn) {
	q.removeWaiting(o)
	q.taken[o] = true
	o.submission = jobs.NewSubmission(o.to.Hash, o.request.Study, turn)
}

// FindSubmitted returns the order whose job has this upload.BatchHeader, or nil.
func (q *Queue) FindSubmitted(id string) *Order {
	for o := range q.taken {
		if id != "" && o.submission.ID() == id {
			return o
		}
	}
	return nil
}

// TakeForListing takes a waiting order, and reports false if it has been withdrawn or dropped.
func (q *Queue) TakeForListing(o *Order, cause cause.Cause, keepsPlace bool) bool {
	if !q.removeWaiting(o) {
		return false
	}
	q.taken[o] = true
	o.cause = cause
	o.keepsPlace = keepsPlace
	return true
}

// TakeNextToList returns nil if no order is to be listed regardless of its archive.
func (q *Queue) TakeNextToList() *Order {
	if len(q.toList) == 0 {
		return nil
	}
	o := q.toList[0]
	q.toList[0] = nil
	q.toList = q.toList[1:]
	q.taken[o] = true
	return o
}

// ListStudy has the waiting orders of a study listed.
func (q *Queue) ListStudy(key progress.Study, cause cause.Cause) {
	for _, o := range q.ToSend(key) {
		if q.removeWaiting(o) {
			o.cause = cause
			q.toList = append(q.toList, o)
		}
	}
}

// CancelStudy has the orders of a study held. An upload that has begun may still deliver.
func (q *Queue) CancelStudy(key progress.Study, cause cause.Cause) {
	for _, o := range q.ToSend(key) {
		o.isCancelled = true
	}
	q.ListStudy(key, cause)
}

// DropStudy ends the orders of a study without sending them. An upload that has begun may still deliver.
func (q *Queue) DropStudy(key progress.Study) {
	for _, o := range q.ToSend(key) {
		o.isDropped = true
		if q.removeWaiting(o) {
			q.unindex(o)
			q.ended = append(q.ended, o)
		}
	}
}

// PutBack makes a taken order wait again.
func (q *Queue) PutBack(o *Order, pause time.Duration) {
	if o.isDropped {
		q.End(o)
	} else if q.taken[o] {
		delete(q.taken, o)
		o.submission = jobs.Submission{}
		o.cause = cause.Cause{}
		o.keepsPlace = false
		o.blockedUntil = time.Now().Add(pause)
		q.Add(o)
	}
}

// PutBackWithout makes a taken order wait again, after some of its images have entered the backlog as lost.
func (q *Queue) PutBackWithout(o *Order, lost []string) {
	o.hasListed = true
	o.request.Images = without(o.request.Images, lost)
	q.PutBack(o, 0)
}

// EndListed ends a taken order whose unsent images have entered the backlog.
func (q *Queue) EndListed(o *Order) {
	o.hasListed = true
	q.End(o)
}

// End ends a taken order. It does nothing the second time, because the settling of a job is repeated after a panic.
func (q *Queue) End(o *Order) {
	if q.taken[o] {
		delete(q.taken, o)
		q.unindex(o)
		q.ended = append(q.ended, o)
	}
}

// RemoveEnded removes and returns the ended orders that pass a test.
func (q *Queue) RemoveEnded(test func(*Order) bool) (removed []*Order) {
	q.ended = slices.DeleteFunc(q.ended, func(o *Order) bool {
		passes := test(o)
		if passes {
			removed = append(removed, o)
		}
		return passes
	})
	return removed
}

// IsFinishingWithheld reports whether the worker has yet to list a withheld order, or to tell the caller of it.
func (q *Queue) IsFinishingWithheld() bool {
	hasWithheld := func(orders []*Order) bool { return slices.ContainsFunc(orders, (*Order).isWithheld) }
	return seqs.Any(maps.Values(q.byStudy), hasWithheld) || hasWithheld(q.ended)
}

// Undelivered yields the orders for a destination whose images are neither delivered nor listed.
func (q *Queue) Undelivered(hash string) iter.Seq[*Order] {
	return func(yield func(*Order) bool) {
		for o := range q.waiting[hash] {
			if !yield(o) {
				return
			}
		}
		for _, o := range slices.AppendSeq(slices.Clone(q.toList), maps.Keys(q.taken)) {
			if o.to.Hash == hash && !o.request.ListOnly && !yield(o) {
				return
			}
		}
	}
}

// HasUndelivered reports whether Undelivered yields any order.
func (q *Queue) HasUndelivered(hash string) bool {
	return seqs.Any(q.Undelivered(hash), func(*Order) bool { return true })
}

// Submissions yields the submissions of the orders that have been taken for a job.
func (q *Queue) Submissions() iter.Seq[*jobs.Submission] {
	return func(yield func(*jobs.Submission) bool) {
		for o := range q.taken {
			if o.submission.ID() != "" && !yield(&o.submission) {
				return
			}
		}
	}
}

// FindUnblocked returns the waiting orders of some destinations that could be taken now, the oldest first.
func (q *Queue) FindUnblocked(includes func(hash string) bool) (found []*Order) {
	for hash, waiting := range q.waiting {
		if includes(hash) {
			found = slices.AppendSeq(found, maps.Keys(waiting))
		}
	}
	now := time.Now()
	found = slices.DeleteFunc(found, func(o *Order) bool { return now.Before(o.blockedUntil) })
	slices.SortFunc(found, func(a, b *Order) int { return schedule.CompareAge(a.AsStudy(), b.AsStudy()) })
	return found
}

// HasWaiting reports whether an order for a destination waits for its turn.
func (q *Queue) HasWaiting(hash string) bool { return len(q.waiting[hash]) > 0 }

// Waiting yields the orders for a destination that wait for their turn.
func (q *Queue) Waiting(hash string) iter.Seq[*Order] { return maps.Keys(q.waiting[hash]) }

// Ended yields the orders whose callers have yet to be told.
func (q *Queue) Ended() iter.Seq[*Order] { return slices.Values(q.ended) }

// Rest begins a pause in which no order for a destination is to be claimed.
func (q *Queue) Rest(hash string, pause time.Duration) {
	q.restUntil[hash] = time.Now().Add(pause)
}

// IsResting reports whether the pause of Rest lasts.
func (q *Queue) IsResting(hash string) bool { return time.Now().Before(q.restUntil[hash]) }
