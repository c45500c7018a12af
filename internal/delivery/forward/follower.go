package forward

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
)

const (
	// errorPause is the time after which a study is tried again if a call has failed.
	errorPause = 5 * time.Second
	// On a shared database, other Orthancs may send or delete a study that is waiting here. It is looked
	// at again after a quarter of the time for which it has been due, within these bounds.
	minInspectPause = 3 * time.Second
	maxInspectPause = 5 * time.Minute
	// deletionTimeout is how long an image that is missing waits for Orthanc's event of its deletion. None
	// comes if another Orthanc has deleted it.
	deletionTimeout = time.Minute
)

// follower fills the queue of one destination from the log, and decides when its changes are due.
type follower struct {
	client       orthanc.Client
	server       resend.Server
	rules        *rules.Registry
	stableAge    time.Duration
	isShared     bool // Other Orthancs may use the same database.
	isHandedOver bool // See position.IsHandedOver.

	log        *changeLog
	queue      *queue
	marks      markStore
	dispatcher *dispatcher

	unread       *unreadImages
	stableAt     map[string]time.Time // Orthanc has called these studies stable, and the log has yet to be read that far.
	deletedEarly int                  // See Status.DeletedImages.
	hasSeenMark  bool                 // Another Orthanc has settled a queued change.

	savedEnd logEnd // The stored position.KnownEnd was at least this high.
}

// isClosed reports whether the follower reads only a part of the log, because the destination has lost its
// Forward or the part was handed over.
func (f *follower) isClosed() bool { return f.log.end != noEnd }

// isFinished reports whether a closed follower has nothing left to do.
func (f *follower) isFinished() bool { return f.log.finalSeq() >= f.log.end && f.queue.size == 0 }

func (f *follower) position() position {
	p := position{
		Server:       f.server.Name,
		URL:          f.server.URL,
		Seq:          min(f.log.finalSeq(), f.queue.lowestSeq()-1),
		KnownEnd:     f.log.knownEnd.seq,
		KnownEndDate: f.log.knownEnd.date,
		IsHandedOver: f.isHandedOver,
		Start:        f.marks.start,
		Renumbering:  f.marks.renumbering.Load(),
	}
	if f.isClosed() {
		p.End = new(f.log.end)
	}
	return p
}

// rewind forgets the changes after an earlier end of the log, because the database may have lost them.
// Those that it still has are read again, and the others are reported as lost.
func (f *follower) rewind(end logEnd) {
	f.forgetAfter(end, func(*change) bool { return false })
}

// forgetAfter is rewind, except that the images of the changes that pass a test are listed in any case.
func (f *follower) forgetAfter(end logEnd, isGoneFromLog func(*change) bool) {
	f.log.rewind(end)
	f.savedEnd = end
	isLater := func(c *change) bool { return c.seq > end.seq }
	for _, s := range f.queue.studies {
		if !s.has(isLater) {
			continue
		}
		f.dispatcher.withdraw(s, mark{}, isLater)
		f.dispatcher.listUnmarked(s.id, s.filter(func(c *change) bool { return isLater(c) && isGoneFromLog(c) }), false)
		f.dispatcher.listUnmarked(s.id, s.filter(func(c *change) bool { return isLater(c) && !isGoneFromLog(c) }), true)
		f.queue.remove(s, isLater)
		s.inspectAt = time.Now() // Earlier changes may have lost their order.
	}
}

// readLog queues the new images.
func (f *follower) readLog(ctx context.Context) error {
	if err := f.log.readGaps(f.enqueue); err != nil {
		return err
	}
	return f.log.readNew(ctx, f.queue.hasRoom, f.enqueue)
}

// studyFacts is what decides whether a change is queued at all.
type studyFacts struct {
	isAnonymized bool
	mark         mark
	drops        []droprecord.Record // The record may be under any name; see orthanc.MayBeUnderName.
}

// skips reports whether a drop has covered a change.
func (facts studyFacts) skips(server string, c *change) bool {
	return slices.ContainsFunc(facts.drops, func(record droprecord.Record) bool { return record.SkipsChange(server, c.image, c.seq) })
}

// enqueue adds the changes that still need something, or none of them if it fails.
func (f *follower) enqueue(changes []*change) error {
	studyOf, err := f.findStudies(changes)
	if err != nil {
		return err
	}
	facts := map[string]studyFacts{}
	for _, c := range changes {
		id := studyOf[c.image]
		if _, known := facts[id]; !known && id != "" {
			if facts[id], err = f.readFacts(id); err != nil {
				return err
			}
		}
	}
	needsPreview := map[string]bool{}
	for _, c := range changes {
		id := studyOf[c.image]
		if id == "" {
			continue
		}
		f.unread.noteRead(c)
		own := facts[id].mark
		mayRecall := own.isSettled(c) && own.LeftOut.isOf(f.currentRules())
		if facts[id].isAnonymized || own.removes(c) && !mayRecall {
			continue
		}
		if facts[id].skips(f.server.Name, c) {
			if s := f.queue.studies[id]; s != nil {
				s.inspectAt = time.Now() // The status must not go on saying that the study will be forwarded.
			}
			continue
		}
		if s := f.queue.studies[id]; s == nil || s.seemsLeftOut || len(f.currentRules().Exclude) > 0 { // A later series can change either verdict.
			needsPreview[id] = true
		}
		f.queue.add(id, c)
		f.queue.studies[id].previewed.Forget(c.image)
	}
	for id := range needsPreview {
		f.preview(f.queue.studies[id])
	}
	return nil
}

func (f *follower) readFacts(study string) (_ studyFacts, err error) {
	var metadata map[string]string
	if err := f.client.Get(orthanc.StudyURI(study)+"/metadata?expand", &metadata); err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return studyFacts{}, err
	}
	facts := studyFacts{mark: f.marks.parse([]byte(metadata[marksMetadata]))}
	_, facts.isAnonymized = metadata["AnonymizedFrom"]
	mayHaveMark := false
	for _, text := range metadata {
		mayHaveMark = mayHaveMark || strings.Contains(text, f.marks.hash)
		if record, err := droprecord.Parse(text); err == nil { // The engine keeps back a study whose record is damaged.
			facts.drops = append(facts.drops, record)
		}
	}
	if mayHaveMark && orthanc.MayBeUnderName(metadata, marksMetadata) {
		facts.mark, err = f.marks.read(study)
	}
	return facts, err
}

// markWithheld marks the changes that a drop has covered before they were ordered, and returns the resulting mark.
func (f *follower) markWithheld(s *study, facts studyFacts) (mark, error) {
	withheld := f.dispatcher.rangesOf(s, func(c *change) bool { return c.order == nil && facts.skips(f.server.Name, c) })
	if len(withheld) == 0 {
		return facts.mark, nil
	}
	facts.mark.Changes = facts.mark.Changes.union(withheld)
	return facts.mark, f.marks.update(s.id, func(m *mark) { m.Changes = m.Changes.union(withheld) })
}

// findStudies returns the study of each image that Orthanc still has. One call answers for a whole series.
func (f *follower) findStudies(changes []*change) (map[string]string, error) {
	studyOf := make(map[string]string, len(changes))
	for _, c := range changes {
		if studyOf[c.image] != "" {
			continue
		}
		var series orthanc.Resource
		err := f.client.Get(orthanc.InstanceURI(c.image)+"/series", &series)
		if errors.Is(err, orthanc.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, image := range append(series.Instances, c.image) {
			studyOf[image] = series.ParentStudy
		}
	}
	return studyOf, nil
}

// nextDue is study.nextDue, except that nothing waits once the destination has lost its Forward.
func (f *follower) nextDue(s *study) (dueAt, arrivedUntil time.Time) {
	if f.isClosed() && !f.isHandedOver {
		return s.nextDue(0)
	}
	return s.nextDue(f.stableAge)
}

// becomesDue reports whether further changes of a study are due by now. A study counts as quiet only for
// the time up to which the log has been read.
func (f *follower) becomesDue(s *study) bool {
	dueAt, _ := f.nextDue(s)
	knownUntil := f.log.completeAt
	if !f.queue.hasRoom() {
		knownUntil = time.Now() // The reading cannot go on before some changes are sent.
	}
	return !dueAt.IsZero() && !dueAt.After(knownUntil)
}

// inspectStudies inspects the studies that need it, the oldest first, until ctx ends.
func (f *follower) inspectStudies(ctx context.Context) (err error) {
	now := time.Now()
	studies := slices.DeleteFunc(slices.Collect(maps.Values(f.queue.studies)), func(s *study) bool {
		isScheduled := !s.inspectAt.IsZero() && !now.Before(s.inspectAt)
		return now.Before(s.blockedUntil) || !isScheduled && !f.becomesDue(s)
	})
	slices.SortFunc(studies, compareAge)
	for _, s := range studies {
		if ctx.Err() != nil {
			break
		}
		if inspectErr := f.inspect(s); inspectErr != nil {
			s.blockedUntil = time.Now().Add(errorPause)
			s.inspectAt = s.blockedUntil // Its changes may be due already, and have no order.
			err = inspectErr
		}
	}
	return err
}

// inspect drops the changes of a study that are marked or withheld, or whose images were deleted in time, reports the
// images that were deleted too late, and orders the changes that are due.
func (f *follower) inspect(s *study) error {
	// The mark is read after the images, so that it includes a delivery that a deletion has followed.
	studyOf, err := f.findStudies(s.changes)
	if err != nil {
		return err
	}
	facts, err := f.readFacts(s.id)
	if err != nil {
		return err
	}
	own, err := f.markWithheld(s, facts)
	if err != nil {
		return err
	}
	isDeleted := func(c *change) bool { return studyOf[c.image] == "" }
	f.dispatcher.withdraw(s, own, func(c *change) bool { return own.isSettled(c) || isDeleted(c) })
	f.hasSeenMark = f.hasSeenMark || s.has(own.isSettled)
	if err := f.recall(s, own, studyOf); err != nil {
		return err
	}
	f.queue.remove(s, own.removes)

	becomesDue := f.becomesDue(s)
	dueAt, arrivedUntil := f.nextDue(s)
	f.handleDeletions(s, isDeleted)
	for _, c := range s.changes {
		if becomesDue && c.isArriving() && !c.arrivedAt.After(arrivedUntil) {
			c.dueAt = dueAt
		}
	}
	if err := f.leaveOutReady(s); err != nil {
		return err
	}
	f.dispatcher.orderReady(s)

	s.inspectAt = time.Time{}
	if since := s.dueSince(); f.isShared && !since.IsZero() {
		s.inspectAt = time.Now().Add(min(max(time.Since(since)/4, minInspectPause), maxInspectPause))
	}
	for _, c := range s.changes {
		if c.order == nil && !c.missingSince.IsZero() {
			s.inspectAt = earlier(s.inspectAt, c.missingSince.Add(deletionTimeout))
		}
	}
	return nil
}

// handleDeletions reports the images that were deleted too late, and counts and forgets the others. It
// decides that only after the event of the deletion, which follows the event that the study is stable.
func (f *follower) handleDeletions(s *study, isDeleted func(*change) bool) {
	now := time.Now()
	f.queue.remove(s, func(c *change) bool { return s.seemsLeftOut && isDeleted(c) && c.order == nil })
	f.dispatcher.reportLosses(s, s.filter(func(c *change) bool { return isDeleted(c) && c.order == nil && (c.isDue() || c.isStable) }))
	deletedEarly := map[string]bool{}
	for _, c := range s.changes {
		switch {
		case !isDeleted(c):
			c.deletedAt = time.Time{}
			c.missingSince = time.Time{}
		case c.order == nil && !c.deletedAt.IsZero():
			deletedEarly[c.image] = true
		case c.missingSince.IsZero():
			c.missingSince = now
		}
	}
	f.deletedEarly += len(deletedEarly)
	f.queue.remove(s, func(c *change) bool {
		hasTimedOut := !c.missingSince.IsZero() && now.Sub(c.missingSince) >= deletionTimeout
		return c.order == nil && (deletedEarly[c.image] || hasTimedOut)
	})
}

// describe adds the images that the engine does not know yet to the snapshot of the follower's destination.
func (f *follower) describe(to *snapshot) {
	to.HasMore = to.HasMore || f.log.isBehind
	to.hasUnread = to.hasUnread || f.log.top < f.log.end
	to.DeletedImages += f.deletedEarly
	to.HasForwarded = to.HasForwarded || f.hasSeenMark || f.dispatcher.claims.hasClaimedAny()
	if f.log.completeAt.Before(to.orderedUntil) {
		to.orderedUntil = f.log.completeAt
	}
	for _, s := range f.queue.studies {
		dueAt, _ := f.nextDue(s)
		if dueAt.IsZero() {
			continue
		}
		to.arriving[s.id] = true
		to.DueAt = earlier(to.DueAt, dueAt)
		if !dueAt.After(to.orderedUntil) {
			to.orderedUntil = dueAt.Add(-time.Nanosecond)
		}
		for _, c := range s.changes {
			if c.isArriving() {
				to.ArrivingImages++
				to.OldestAt = earlier(to.OldestAt, c.arrivedAt)
			}
		}
	}
}
