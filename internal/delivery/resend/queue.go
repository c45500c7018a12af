package resend

import (
	"errors"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/domain/cause"
)

// MaxOrderSize is the largest number of images in an Order.
const MaxOrderSize = backlog.MaxBatchSize

// ErrBusy is returned by Order.Claim while the caller cannot take the results of further orders.
var ErrBusy = errors.New("too many orders have yet to be marked")

// Deliver accepts an order without calling Orthanc. Withdraw takes it back, and reports false if the
// engine has begun to work on it. Its argument is Mark.Settled.
func (e *Engine) Deliver(o Order) (withdraw func(settled []string) bool) {
	added := orders.New(o)
	e.rt.WithLock(func() {
		e.orders.Add(added)
		if dueUntil, isAwaited := e.requests.unreadQueues[added.To().Hash]; isAwaited {
			e.requests.awaitOrder(added, dueUntil)
		}
		if former := e.requests.formerQueues[added.To().Hash]; former != nil && former.isUnread {
			e.requests.awaitImages(added, former.requestedAt)
		}
	})
	e.rt.WakeWorker()
	return func(settled []string) bool {
		e.rt.Lock()
		defer e.rt.Unlock()
		if !e.orders.Withdraw(added) {
			return false
		}
		for _, image := range added.Images() {
			e.requests.ledger.Withdraw(time.Now(), added.StudyKey(), image, slices.Contains(settled, image))
		}
		return true
	}
}

// Queue is the part of package forward that knows the images which have not been ordered yet. Its methods
// are called with the engine's mutex held, so they must call neither Orthanc nor the engine.
type Queue interface {
	// OrderedUntil returns the time up to which all due images of a destination have been ordered.
	OrderedUntil(hash string) time.Time
	// IsArriving reports whether a study has images for a destination that are not due yet.
	IsArriving(hash, study string) bool
	// Destinations returns each destination that has a queue, even if it has lost its Forward or is no longer
	// configured. IsKnown is false until the stored positions have been read after a start.
	Destinations() (all []Server, isKnown bool)
	// HasUnordered reports whether further images may be ordered for a destination, whether they are due or not.
	HasUnordered(hash string) bool
}

// SetQueue connects the engine to the caller of Deliver. It must be called before Start.
func (e *Engine) SetQueue(queue Queue) {
	e.rt.WithLock(func() { e.queue = queue })
}

// isOrderedLocked reports whether the engine knows all images of a destination that were due at a time.
func (s *state) isOrderedLocked(hash string, dueUntil time.Time) bool {
	return s.queue == nil || !s.queue.OrderedUntil(hash).Before(dueUntil)
}

// isArrivingLocked reports whether a study has images for a destination that are not due yet.
func (s *state) isArrivingLocked(hash, study string) bool {
	return s.queue != nil && s.queue.IsArriving(hash, study)
}

// QueueSummary counts the due images of a server with Forward that wait only for the archive, whether
// they are listed or not.
type QueueSummary struct {
	Images int
	// OldestAt is when the oldest image arrived, and DueAt when the first one was due. Both are zero if
	// there is none.
	OldestAt, DueAt time.Time
}

func (q *QueueSummary) add(images int, arrivedAt, dueAt time.Time) {
	if q.Images == 0 || arrivedAt.Before(q.OldestAt) {
		q.OldestAt = arrivedAt
	}
	if q.Images == 0 || dueAt.Before(q.DueAt) {
		q.DueAt = dueAt
	}
	q.Images += images
}

// QueueOf counts the due images of a server without calling Orthanc.
func (e *Engine) QueueOf(server Server) QueueSummary {
	hash := server.Hash()
	e.rt.Lock()
	defer e.rt.Unlock()
	return e.queueOfLocked(hash)
}

func (e *Engine) queueOfLocked(hash string) (queue QueueSummary) {
	if !e.servers.Forwards(hash) {
		return queue
	}
	e.backlog.VisitQueued(hash, queue.add)
	for o := range e.orders.Undelivered(hash) {
		queue.add(len(o.Images()), o.Request().ArrivedAt, o.Request().DueAt)
	}
	return queue
}

// ServersQueuing returns the servers to which Forward will send images of a study that are not in the backlog.
func (e *Engine) ServersQueuing(study string) []string {
	return e.serversQueuing(Selection{Study: study})
}

// serversQueuing returns the selected servers to which Forward will send images of the selected study that are
// not in the backlog.
func (e *Engine) serversQueuing(selection Selection) (names []string) {
	e.rt.Lock()
	isWanted := func(o *orders.Order) bool { return !o.IsDropped() && !o.IsCancelled() }
	for _, hash := range e.selectForwardsLocked(selection) {
		if e.isArrivingLocked(hash, selection.Study) || slices.ContainsFunc(e.orders.ToSend(studyKey{Destination: hash, ID: selection.Study}), isWanted) {
			names = append(names, e.servers.WithHash(hash).Server)
		}
	}
	e.rt.Unlock()
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	record, _ := e.drops.read(selection.Study) // After an error, a warning too many is the safer mistake.
	return slices.DeleteFunc(names, record.Withholds)
}

// selectForwardsLocked returns the hashes of the servers with Forward whose queue a selection may match.
func (s *state) selectForwardsLocked(selection Selection) (hashes []string) {
	for hash, to := range s.servers.All() {
		isSelected := mayMatchQueue(selection) && s.servers.IsNameOf(selection.Server, to)
		if s.servers.Forwards(hash) && (isSelected || slices.Contains(selection.AlsoFor, to.Server)) {
			hashes = append(hashes, hash)
		}
	}
	return hashes
}

// mayMatchQueue reports whether a selection may match queued images, which are waiting and have had no job.
func mayMatchQueue(selection Selection) bool {
	return selection.Job == "" && (selection.State == "" || selection.State == StateWaiting)
}

// LabelsInUse returns the labels that the database had at the last refresh, without calling Orthanc.
func (e *Engine) LabelsInUse() []string { return e.rt.WithLockValue(e.labels.NamesInUseLocked) }

// ReportGap lists that unknown images may not have been sent to a server, until an operator acknowledges it.
func (e *Engine) ReportGap(server Server, reason string) {
	e.rt.WithLock(func() { e.backlog.RecordGap(archives.NewDestination(server.Name, server.URL), cause.Text(reason)) })
}
