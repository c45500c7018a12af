package resend

import (
	"context"
	"iter"
	"maps"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/labels"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/progress"
)

const (
	// queueReadTimeout is how long a request waits for Forward to read its queue while nothing is being sent.
	queueReadTimeout = time.Minute
	// maxWatchedImages bounds the images that one round of the worker finds still on their way, so that
	// waiting costs the same with a list of any length.
	maxWatchedImages = 1000
)

// These explain why a request has stopped waiting.
const (
	errorQueueUnread   = "further images may be due, because Forward has not read its whole queue"
	errorDroppedUpload = "a study was dropped during its upload, so images that count as failed may still arrive"
	errorListUnread    = "further studies may be unsent, because the list could not be read completely within ten minutes"
	errorArchiveHangs  = "stopped waiting, because several uploads in a row have timed out or were cut off; the remaining studies are still being tried"
)

// requestWatch tells the progress.Ledger where the requested images are. Only the worker uses it.
type requestWatch struct {
	*state
	orders *orders.Queue
	labels *labels.Sync
	sender *sender

	busyAt time.Time // A request last had an image to wait for then.
}

// review visits the next awaited studies, and ends the requests that have nothing left to wait for.
func (w *requestWatch) review(context.Context) error {
	var servers iter.Seq2[string, archives.Destination]
	var isRunning bool
	w.rt.WithLock(func() {
		servers = w.servers.All()
		if isRunning = w.sender.isRequestRunningLocked(); !isRunning {
			w.requests.ledger.Compact()
		}
	})
	if !isRunning {
		return nil
	}
	canSend := map[string]bool{}
	for hash, to := range servers {
		canSend[hash] = w.cfg.IsRegistered(to.Server)
	}
	var withdrawn map[studyKey][]string
	w.rt.WithLock(func() {
		for hash, isRegistered := range canSend {
			canSend[hash] = isRegistered && w.servers.IsAutomatic(hash) && !w.servers.Archive(hash).Schedule().IsPaused(time.Now())
		}
		withdrawn = w.visitStudiesLocked(canSend)
		maps.DeleteFunc(w.requests.formerQueues, w.endsFormerQueueLocked)
		maps.DeleteFunc(w.requests.unreadQueues, func(hash string, dueUntil time.Time) bool {
			return w.endsReadingLocked(hash, dueUntil, canSend[hash])
		})
	})
	for key, images := range withdrawn {
		if err := w.lookUp(key, images); err != nil {
			return err
		}
	}
	return nil
}

// visitStudiesLocked returns the images that have to be looked up.
func (w *requestWatch) visitStudiesLocked(canSend map[string]bool) (withdrawn map[studyKey][]string) {
	const lookUpCost = 10 // A lookup is a call to Orthanc, so fewer of them fit into a round.
	ledger := &w.requests.ledger
	withdrawn = map[studyKey][]string{}
	budget := maxWatchedImages
	for turns := ledger.Turns(); turns > 0 && budget > 0; turns-- {
		w.busyAt = time.Now()
		key, images, requestedAt := ledger.NextStudy()
		ordered := w.orders.ByImage(key)
		isArriving := w.isArrivingLocked(key.Destination, key.ID)
		for _, image := range images {
			seen := w.backlog.Observe(key.Destination, image, placeIn(ordered[image]))
			seen.IsStudyArriving = isArriving
			// The orders of a former queue are listed, whatever the state of their archive.
			awaitsListing := ordered[image] != nil && w.requests.formerQueues[key.Destination] != nil
			seen.IsArchivePaused = !canSend[key.Destination] && !awaitsListing
			if seen.IsArchiveHung = w.servers.Archive(key.Destination).Schedule().HangsSince(requestedAt); seen.IsArchiveHung {
				w.requests.failure = errorArchiveHangs
			}
			switch ledger.Observe(w.busyAt, key, image, seen) {
			case progress.Wait:
				budget--
			case progress.Send:
				w.backlog.RequestInstance(key.Destination, image)
			case progress.LookUp:
				withdrawn[key] = append(withdrawn[key], image)
				budget -= lookUpCost
			case progress.GiveUp:
			}
		}
	}
	return withdrawn
}

// placeIn says where the images of an order are. The order is nil if none has the image.
func placeIn(o *orders.Order) progress.Place {
	switch {
	case o == nil:
		return progress.Absent
	case o.IsDropped(), o.Submission().IsPaused():
		return progress.Stopped // Nothing says that a paused job will ever be resumed.
	}
	return progress.Scheduled
}

// lookUp finds out what another Orthanc has made of the images in its mark. It writes that only after it has
// labelled the unsent images, so an image without a label has arrived. Of a deleted image, nothing is known.
func (w *requestWatch) lookUp(key studyKey, images []string) error {
	instances, err := w.rt.Client.LocateInstances(images)
	if err != nil {
		return err
	}
	var listed []backlog.LabelRef
	w.rt.WithLock(func() {
		ordered := w.orders.ByImage(key)
		for _, image := range images {
			if instances[image] == nil || !w.rt.CapabilitiesLocked().UsesLeases() {
				w.requests.ledger.Fail(key, image)
				continue
			}
			hasArrived := ordered[image] == nil
			for _, label := range instances[image].Labels {
				if backlog.IsLabel(label) && strings.HasSuffix(label, key.Destination) {
					listed = append(listed, backlog.LabelRef{Label: label, Instance: image})
					hasArrived = false
				}
			}
			if hasArrived {
				w.requests.ledger.Confirm(key, image, false)
			}
		}
	})
	return w.labels.ImportLabelChunk(listed, false)
}

// endsReadingLocked reports whether a request has all due images of Forward, or gives up on the others.
func (w *requestWatch) endsReadingLocked(hash string, dueUntil time.Time, canSend bool) bool {
	if w.isOrderedLocked(hash, dueUntil) {
		return true
	}
	isStalled := !canSend || min(time.Since(w.busyAt), time.Since(dueUntil)) > queueReadTimeout
	givesUp := isStalled && w.requests.ledger.Counts().Remaining == 0
	if givesUp {
		w.requests.failure = errorQueueUnread
	}
	return givesUp
}
