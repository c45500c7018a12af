package resend

import (
	"context"
	"maps"
	"slices"
	"time"
)

// queueReadTimeout is how long a request waits for Forward to read its queue while nothing is being sent.
const queueReadTimeout = time.Minute

// queueWait counts the queue of Forward in the Progress of a resend. A request does not send those images
// itself, because that would exceed forwarding's limit of jobs. They keep their schedule, and queueWait
// watches what becomes of them.
type queueWait struct {
	*state
	orders *orderQueue
	jobs   *jobTable
	labels *labelSync

	requests map[string]*queueRequest // by the hash of the destination
}

// queueRequest waits for the images of one destination that were due at some time.
type queueRequest struct {
	dueUntil   time.Time
	isComplete bool      // All of those images are known.
	busyAt     time.Time // The request last had a study to wait for then.

	counted map[string]bool          // These images are part of Progress.Requested.
	studies map[string]*awaitedStudy // by Orthanc's id
}

// awaitedStudy holds counted images whose result is not known yet.
type awaitedStudy struct {
	images []string
	goneAt time.Time // Since then, the study has been neither ordered nor waiting for its first attempt.
}

// beginLocked ends the pause of a destination, and waits for its images that were due at a time. It returns
// the number of images that are not in the backlog.
func (w *queueWait) beginLocked(hash string, dueUntil time.Time) (unlisted int) {
	w.archiveLocked(hash).schedule.EndPause()
	if w.requests[hash] == nil {
		w.requests[hash] = &queueRequest{counted: map[string]bool{}, studies: map[string]*awaitedStudy{}}
	}
	request := w.requests[hash]
	request.dueUntil = dueUntil
	request.busyAt = time.Now()
	return w.collectLocked(hash, request)
}

// collectLocked adds the images that have become known, and returns the number of those in orders.
func (w *queueWait) collectLocked(hash string, request *queueRequest) (unlisted int) {
	request.isComplete = w.isOrderedLocked(hash, request.dueUntil) && !w.labels.isCatchingUpLocked()
	w.progress.HasReadQueue = w.progress.HasReadQueue || !request.isComplete
	add := func(study, image string) {
		if request.counted[image] {
			return
		}
		if request.studies[study] == nil {
			request.studies[study] = &awaitedStudy{}
		}
		request.counted[image] = true
		request.studies[study].images = append(request.studies[study].images, image)
		w.progress.Requested++
	}
	for o := range w.orders.undelivered(hash) {
		if !o.DueAt.After(request.dueUntil) {
			unlisted += len(o.Images)
			for _, image := range o.Images {
				add(o.Study, image)
			}
		}
	}
	for _, g := range w.backlog.groups {
		if g.hash != hash || g.hold != notHeld || g.Since.After(request.dueUntil) {
			continue
		}
		for _, it := range g.items { // A request skips the items that an automatic job is sending.
			if !it.sending.isManual() && (g.isUntried() || !it.sending.isIdle()) {
				add(g.study, it.instance)
			}
		}
	}
	return unlisted
}

// isOrderedLocked reports whether the engine knows all images of a destination that were due at a time.
func (s *state) isOrderedLocked(hash string, dueUntil time.Time) bool {
	return s.queue == nil || !s.queue.OrderedUntil(hash).Before(dueUntil)
}

// failedEarlierLocked returns the awaited items whose last attempt failed before the request began. The
// request took them for untried, because an Orthanc learns of another one's attempts only when it acquires
// the lease. The sender must resend them, or the old failure would count as the request's result.
func (w *queueWait) failedEarlierLocked() (items []*item) {
	for hash, request := range w.requests {
		for id, study := range request.studies {
			g := w.backlog.groups[groupKey{hash, notHeld, id}]
			if g == nil || g.isUntried() || !g.AttemptedAt.Before(request.dueUntil) || !w.servers.has(g.To) {
				continue
			}
			for _, image := range study.images {
				if it := w.backlog.find(labelRef{g.label(), image}); it != nil {
					items = append(items, it)
				}
			}
		}
	}
	return items
}

// releaseLocked stops counting an item, which the sender now counts as requested.
func (w *queueWait) releaseLocked(it *item) {
	request := w.requests[it.group.hash]
	if request == nil || request.studies[it.group.study] == nil {
		return
	}
	study := request.studies[it.group.study]
	if i := slices.Index(study.images, it.instance); i >= 0 {
		study.images = slices.Delete(study.images, i, i+1)
		w.progress.Requested--
	}
	if len(study.images) == 0 {
		delete(request.studies, it.group.study)
	}
}

// failLocked counts the awaited images of a study as not arrived.
func (w *queueWait) failLocked(key studyKey) {
	if request := w.requests[key.hash]; request != nil && request.studies[key.study] != nil {
		w.progress.Failed += len(request.studies[key.study].images)
		delete(request.studies, key.study)
	}
}

// failItemLocked counts one item as not arrived, if it is awaited.
func (w *queueWait) failItemLocked(it *item) {
	requested := w.progress.Requested
	w.releaseLocked(it)
	w.progress.Failed += requested - w.progress.Requested
	w.progress.Requested = requested
}

// describeLocked adds the open requests to a copy of the progress.
func (w *queueWait) describeLocked(progress *Progress) {
	for _, request := range w.requests {
		progress.IsReadingQueue = progress.IsReadingQueue || !request.isComplete
		for _, study := range request.studies {
			progress.Remaining += len(study.images)
		}
	}
}

// review counts the results, and ends the requests that have nothing left to wait for.
func (w *queueWait) review(context.Context) error {
	var servers map[string]destination
	var hashes []string
	w.withLock(func() {
		servers = w.servers.byHash
		hashes = slices.Collect(maps.Keys(w.requests))
	})
	for _, hash := range hashes {
		isRegistered := w.cfg.IsRegistered(servers[hash].Server)
		w.withLock(func() { w.reviewRequestLocked(hash, isRegistered) })
	}
	return nil
}

func (w *queueWait) reviewRequestLocked(hash string, isRegistered bool) {
	request, now := w.requests[hash], time.Now()
	if !request.isComplete {
		w.collectLocked(hash, request)
	}
	for _, study := range w.jobs.pausedStudiesLocked(hash) { // Nothing says that it will ever be resumed.
		w.failLocked(studyKey{hash, study})
	}
	isOrdered := map[string]bool{}
	for o := range w.orders.undelivered(hash) {
		isOrdered[o.Study] = isOrdered[o.Study] || !o.DueAt.After(request.dueUntil)
	}
	canSend := isRegistered && w.servers.forwards[hash] && !w.archiveLocked(hash).schedule.IsPaused(now)
	for id, study := range request.studies {
		request.busyAt = now
		g := w.backlog.groups[groupKey{hash, notHeld, id}]
		switch isPending := isOrdered[id] || g != nil && (g.isUntried() || g.isRequested || g.batches > 0); {
		case isPending && !canSend:
			w.failLocked(studyKey{hash, id})
		case isPending:
			study.goneAt = time.Time{}
		case study.goneAt.IsZero(): // The caller may be about to order it again.
			study.goneAt = now
		case !w.caps.usesLeases() || w.labels.hasSearchedSinceLocked(study.goneAt):
			w.countResultLocked(hash, study) // If another Orthanc had listed it, the search has shown that.
			delete(request.studies, id)
		default:
			w.labels.requestSearchLocked(study.goneAt)
		}
	}
	if len(request.studies) > 0 {
		return
	}
	if hasGivenUp := !canSend || now.Sub(request.busyAt) > queueReadTimeout; !request.isComplete && hasGivenUp {
		w.progress.Error = "further images may be due, because Forward has not read its whole queue"
		request.isComplete = true
	}
	if request.isComplete {
		delete(w.requests, hash)
	}
}

func (w *queueWait) countResultLocked(hash string, study *awaitedStudy) {
	for _, image := range study.images {
		if len(w.backlog.itemsOf(hash, image)) > 0 {
			w.progress.Failed++
		} else {
			w.progress.Confirmed++
		}
	}
}
