package resend

import (
	"maps"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/util/seqs"
)

// A former queue holds the images that were queued when a destination lost its Forward. Package forward orders
// them all, and the worker lists them, which can take minutes. The backlog is incomplete until then.

// formerQueueTimeout is how long a request waits for a former queue while none of its counts changes.
const formerQueueTimeout = 10 * time.Minute

// awaitedQueue is a former queue for which a request waits. The ledger follows its images from their orders into
// the backlog, and has them sent from there unless they are held.
type awaitedQueue struct {
	requestedAt time.Time
	isUnread    bool // Further images may be ordered.

	counts    progress.Counts // The ledger has had these since changedAt.
	changedAt time.Time
}

// areQueuesKnownLocked is false just after a start, when any destination may turn out to have a former queue.
func (s *state) areQueuesKnownLocked() bool {
	if s.queue == nil {
		return true
	}
	_, isKnown := s.queue.Destinations()
	return isKnown
}

// hasUnorderedLocked reports whether a former queue may have images that the engine does not know yet.
func (s *state) hasUnorderedLocked(hash string) bool {
	return !s.areQueuesKnownLocked() || s.queue != nil && s.queue.HasUnordered(hash)
}

// formerQueuesLocked returns the destinations of one server, or of all, that are known to have a former queue.
func (s *sender) formerQueuesLocked(server string) (former []archives.Destination) {
	if s.queue == nil {
		return nil
	}
	all, _ := s.queue.Destinations()
	for _, queued := range all {
		to := archives.NewDestination(queued.Name, queued.URL)
		if s.servers.Forwards(to.Hash) || !s.servers.IsNameOf(server, to) {
			continue
		}
		if s.queue.HasUnordered(to.Hash) || s.orders.HasUndelivered(to.Hash) {
			former = append(former, to)
		}
	}
	return former
}

// hasFormerQueueLocked reports whether one server, or any, has a former queue or may have one.
func (s *sender) hasFormerQueueLocked(server string) bool {
	return !s.areQueuesKnownLocked() || len(s.formerQueuesLocked(server)) > 0
}

// awaitFormerQueuesLocked makes a request wait for the former queues that it selects as a whole, and notes the
// others as left out. The images of a destination that is no longer configured will be held, and a held study is
// sent only if the operator can have seen it.
func (s *sender) awaitFormerQueuesLocked(request openRequest, selected *Selected) {
	selection := request.selection
	if selection.Job != "" || selection.State == StateLost {
		return
	}
	former := s.formerQueuesLocked(selection.Server)
	if !s.areQueuesKnownLocked() {
		for hash, to := range s.servers.All() {
			if !s.servers.Forwards(hash) && s.servers.IsNameOf(selection.Server, to) {
				former = append(former, to)
			}
		}
	}
	for _, to := range former {
		if !s.servers.Has(to) || selection.IncludesHeld() {
			selected.IsListIncomplete = true
			continue
		}
		s.requests.formerQueues[to.Hash] = &awaitedQueue{requestedAt: request.at, isUnread: s.hasUnorderedLocked(to.Hash), changedAt: request.at}
		s.requests.hasReadQueue = true
		selected.AwaitsFormerQueue = true
		for o := range s.orders.Undelivered(to.Hash) {
			selected.Queued += s.requests.awaitImages(o, request.at)
		}
	}
}

// isReadingFormerQueue reports whether a former queue may still add to the requested images.
func (r *requestState) isReadingFormerQueue() bool {
	return seqs.Any(maps.Values(r.formerQueues), func(queue *awaitedQueue) bool { return queue.isUnread })
}

// endsFormerQueueLocked reports whether a request stops treating a queue as a former one, or gives up on it.
func (w *requestWatch) endsFormerQueueLocked(hash string, queue *awaitedQueue) bool {
	if w.servers.Forwards(hash) { // Forward is on again, so the images keep their schedule.
		w.sender.awaitQueueLocked(hash, time.Now())
		return true
	}
	queue.isUnread = queue.isUnread && w.hasUnorderedLocked(hash)
	if counts := w.requests.ledger.Counts(); counts != queue.counts {
		queue.counts = counts
		queue.changedAt = time.Now()
	}
	isStalled := time.Since(queue.changedAt) > formerQueueTimeout
	if isStalled && queue.isUnread {
		w.requests.failure = errorQueueUnread
	}
	return isStalled
}
