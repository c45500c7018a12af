package forward

import (
	"cmp"
	"slices"
	"time"

	"orthanc-oauth/internal/domain/rules"
)

const (
	// maxQuietWait is how long an image waits for a study that is never quiet.
	maxQuietWait = 10 * time.Minute
	// maxQueuedImages bounds the memory of one destination to about 50 MB. Further images wait in
	// Orthanc's log, and are read when there is room.
	maxQueuedImages = 200_000
)

// change is one NewInstance entry of the log. An image that is overwritten gets a further one, so the
// delivery of the old file never counts for the new file.
type change struct {
	seq       int64
	image     string // Orthanc's id
	arrivedAt time.Time
	dueAt     time.Time  // It is zero until the study has been quiet.
	order     *openOrder // It is nil until the engine has the change.

	isRecalled   bool      // The rules had left the image out, and the Seq is that of another change; see follower.recall.
	isStable     bool      // Orthanc has called the study stable while it had the image.
	deletedAt    time.Time // This Orthanc has reported the deletion of the image then.
	missingSince time.Time // An inspection has first missed the image then.
}

func (c *change) isDue() bool { return !c.dueAt.IsZero() }

// isReady reports whether the change is to be ordered.
func (c *change) isReady() bool { return c.isDue() && c.order == nil }

// isArriving reports whether the change is going to become due.
func (c *change) isArriving() bool { return !c.isDue() && c.order == nil && c.missingSince.IsZero() }

// study holds the queued changes of one study.
type study struct {
	id      string
	changes []*change // They are sorted by their Seq.

	previewed rules.Cache // See follower.preview.

	seemsLeftOut bool      // The rules left the study out when it was last judged.
	blockedUntil time.Time // A call has failed.
	inspectAt    time.Time // The changes are to be compared with the database then. It is zero for never.
}

func (s *study) has(test func(*change) bool) bool { return slices.ContainsFunc(s.changes, test) }

// filter returns the changes that pass a test.
func (s *study) filter(test func(*change) bool) (found []*change) {
	for _, c := range s.changes {
		if test(c) {
			found = append(found, c)
		}
	}
	return found
}

// dueSince returns when the first of the changes became due, or the zero time if none has.
func (s *study) dueSince() (since time.Time) {
	for _, c := range s.changes {
		since = earlier(since, c.dueAt)
	}
	return since
}

// nextDue returns when further changes become due, and the latest arrival among those changes. Both
// are zero if all changes are due.
func (s *study) nextDue(stableAge time.Duration) (dueAt, arrivedUntil time.Time) {
	var oldest, newest time.Time
	for _, c := range s.changes {
		if !c.isArriving() {
			continue
		}
		oldest = earlier(oldest, c.arrivedAt)
		if c.arrivedAt.After(newest) {
			newest = c.arrivedAt
		}
	}
	quietAt := newest.Add(stableAge)
	deadline := oldest.Add(maxQuietWait)
	switch {
	case oldest.IsZero():
		return time.Time{}, time.Time{}
	case quietAt.After(deadline):
		// The newest images stay behind, because the site may be about to modify and delete them.
		return deadline, deadline.Add(-min(stableAge, maxQuietWait/2))
	}
	return quietAt, newest
}

// queue holds the changes of one destination that have been read and are not yet marked.
type queue struct {
	studies map[string]*study // by Orthanc's id
	size    int
	limit   int // No further page of the log is read once the size has reached it.
}

func newQueue(limit int) *queue { return &queue{studies: map[string]*study{}, limit: limit} }

func (q *queue) hasRoom() bool { return q.size < q.limit }

func (q *queue) add(studyID string, c *change) {
	s := q.studies[studyID]
	if s == nil {
		s = &study{id: studyID}
		q.studies[studyID] = s
	}
	i, _ := slices.BinarySearchFunc(s.changes, c.seq, func(other *change, seq int64) int { return cmp.Compare(other.seq, seq) })
	s.changes = slices.Insert(s.changes, i, c)
	q.size++
}

// remove deletes those changes of a study that pass a test, and the study with its last change.
func (q *queue) remove(s *study, test func(*change) bool) {
	q.size -= len(s.changes)
	s.changes = slices.DeleteFunc(s.changes, test)
	q.size += len(s.changes)
	if len(s.changes) == 0 && q.studies[s.id] == s {
		delete(q.studies, s.id)
	}
}

// lowestSeq returns noEnd if the queue is empty.
func (q *queue) lowestSeq() int64 {
	lowest := int64(noEnd)
	for _, s := range q.studies {
		lowest = min(lowest, s.changes[0].seq)
	}
	return lowest
}

// compareAge orders studies by their first change.
func compareAge(a, b *study) int { return cmp.Compare(a.changes[0].seq, b.changes[0].seq) }

// earlier returns the earlier of two times. The zero time stands for none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
