package forward

import (
	"maps"
	"time"
)

const (
	// maxEvents bounds the events that wait for the next round. Without its event, a deletion is noticed
	// when the image is to be sent, but may not be counted.
	maxEvents = 100_000
	// eventTimeout is how late Orthanc's events may be. Other plugins can hold them up.
	eventTimeout = 5 * time.Minute
)

type eventKind int

const (
	imageStored eventKind = iota
	imageDeleted
	studyStable
)

// event is one of Orthanc's reports to the plugin. They come in order, and only from this Orthanc.
type event struct {
	kind eventKind
	id   string
	at   time.Time
}

// InstanceStored handles Orthanc's report of a new instance. It does not block.
func (f *Forwarder) InstanceStored(id string) { f.queueEvent(imageStored, id) }

// InstanceDeleted handles Orthanc's report that it has deleted an instance. It does not block.
func (f *Forwarder) InstanceDeleted(id string) { f.queueEvent(imageDeleted, id) }

// StudyStable handles Orthanc's report that a study is stable. It does not block.
func (f *Forwarder) StudyStable(id string) { f.queueEvent(studyStable, id) }

func (f *Forwarder) queueEvent(kind eventKind, id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if isNeeded := f.hasFollowers || len(f.wanted.servers) > 0; isNeeded && len(f.events) < maxEvents {
		f.events = append(f.events, event{kind, id, time.Now()})
	}
}

func (f *Forwarder) takeEvents() []event {
	f.mu.Lock()
	defer f.mu.Unlock()
	events := f.events
	f.events = nil
	return events
}

// applyEvents notes which queued images were deleted, and which had been called stable before that. Their
// studies are inspected at once, so that a loss is reported before a restart can hide it.
func (f *follower) applyEvents(events []event) {
	deletedAt := map[string]time.Time{}
	for _, e := range events {
		switch e.kind {
		case imageStored:
			delete(deletedAt, e.id) // Orthanc overwrites an image by deleting it and storing it again.
		case imageDeleted:
			deletedAt[e.id] = e.at
		case studyStable:
			f.stableAt[e.id] = e.at
		}
		if !f.isClosed() {
			f.unread.apply(e)
		}
	}
	if len(deletedAt) > 0 {
		f.noteDeletions(deletedAt)
	}
	for id, at := range f.stableAt {
		if s := f.queue.studies[id]; s != nil {
			s.noteStable(at)
		}
	}
	// While the reading is behind, further images of a stable study can enter the queue.
	maps.DeleteFunc(f.stableAt, func(_ string, at time.Time) bool { return f.log.completeAt.After(at) || time.Since(at) > eventTimeout })

	deletedEarly, lost := f.unread.takeDeleted(f.log.completeAt, f.stableAge)
	f.deletedEarly += deletedEarly
	f.dispatcher.listUnmarked("", lost, false)
}

func (f *follower) noteDeletions(deletedAt map[string]time.Time) {
	for _, s := range f.queue.studies {
		for _, c := range s.changes {
			if at, isDeleted := deletedAt[c.image]; isDeleted {
				c.deletedAt = at
				s.inspectAt = time.Now()
			}
		}
	}
}

// noteStable records that Orthanc has called the study stable. A script may now delete it, a moment before
// its changes become due.
func (s *study) noteStable(at time.Time) {
	for _, c := range s.changes {
		wasDeletedBefore := !c.deletedAt.IsZero() && c.deletedAt.Before(at)
		if !c.arrivedAt.After(at) && !wasDeletedBefore {
			c.isStable = true
		}
	}
}

// unreadImages finds the new images that were deleted before the log had shown them. A deletion erases the
// changes of an image, so Orthanc's events are the only trace. An event can come before or after the reading.
type unreadImages struct {
	announced map[string]*announcement // by Orthanc's id. The log has not shown these images.
	read      map[string]reading       // by Orthanc's id. The log has recently shown these images.
	stableAt  time.Time                // Orthanc last called any study stable then.
}

type announcement struct {
	storedAt, deletedAt time.Time
	stableAt            time.Time // It is unreadImages.stableAt as of the deletion.

	// mayBeRead is true for a further event of an image that the log has shown. Overwriting an image erases
	// its earlier change, so several events can belong to one reading.
	mayBeRead bool
}

type reading struct {
	at          time.Time
	isAnnounced bool
}

func newUnreadImages() *unreadImages {
	return &unreadImages{announced: map[string]*announcement{}, read: map[string]reading{}}
}

// noteRead records that the log has shown an image, and that Orthanc still had it.
func (u *unreadImages) noteRead(c *change) {
	if time.Since(c.arrivedAt) < eventTimeout && len(u.read) < maxQueuedImages {
		u.read[c.image] = reading{at: time.Now(), isAnnounced: u.announced[c.image] != nil}
	}
	delete(u.announced, c.image)
}

func (u *unreadImages) apply(e event) {
	last, wasRead := u.read[e.id]
	switch {
	case e.kind == studyStable:
		u.stableAt = e.at
	case e.kind == imageStored && wasRead && !last.isAnnounced:
		u.read[e.id] = reading{at: last.at, isAnnounced: true}
	case e.kind == imageStored && len(u.announced) < maxQueuedImages:
		u.announced[e.id] = &announcement{storedAt: e.at, mayBeRead: wasRead}
	case e.kind == imageDeleted && u.announced[e.id] != nil:
		u.announced[e.id].deletedAt = e.at
		u.announced[e.id].stableAt = u.stableAt
	}
}

// takeDeleted returns the images that the log, which has been read up to a time, will never show. It counts
// those that were deleted early. The others are lost, because their study may have been stable.
func (u *unreadImages) takeDeleted(readUntil time.Time, stableAge time.Duration) (deletedEarly int, lost []*change) {
	for image, a := range u.announced {
		switch {
		case a.deletedAt.IsZero() && readUntil.Sub(a.storedAt) > eventTimeout: // It is from before Forward.
		case a.deletedAt.IsZero() && a.mayBeRead && readUntil.After(a.storedAt): // The log has no further change of it.
		case a.deletedAt.IsZero(), !readUntil.After(a.deletedAt):
			continue
		case a.stableAt.Sub(a.storedAt) >= stableAge*9/10: // The events have different delays.
			lost = append(lost, &change{image: image})
		default:
			deletedEarly++
		}
		delete(u.announced, image)
	}
	maps.DeleteFunc(u.read, func(_ string, r reading) bool { return time.Since(r.at) > eventTimeout })
	return deletedEarly, lost
}
