package forward

import (
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

// MySQL before 8 and MariaDB before 10.2.4 continue after the highest Seq that still exists when they
// restart, and a migration can do the same. If the newest studies were deleted, new changes then get Seqs
// that have already been read.
//
// A lower Seq alone does not prove that. Deleting a study lowers the Seq of the newest change, and on
// PostgreSQL transactions can commit out of order. The proof is a change that has an old Seq, but is dated
// after the change that had the highest Seq.

// causeRenumbered is the cause of the entry in the list of unsent studies.
const causeRenumbered = "Orthanc's database has begun to use the numbers of old changes again, as MySQL before 8 does at a restart, or after a migration; " +
	"forwarding continues, but may have skipped images from that time"

// renumbering says from where on the database has used Seqs again.
type renumbering struct {
	After int64     `json:"after"` // Higher Seqs stand for other changes than before.
	At    time.Time `json:"at"`    // The first of those changes has this date.
}

// logEnd is the highest Seq that the log is known to have had.
type logEnd struct {
	seq int64
	// date is that of the change with this Seq, or later if the change was gone. It is zero until it is known.
	date time.Time
}

// compareWithEnd checks a page of new changes against the known end of the log. It sets mayBeRenumbered if
// that change has been replaced, or if the newest Seq that the database has written is lower.
func (l *changeLog) compareWithEnd(page logPage) (isReplaced bool, err error) {
	for _, entry := range page.Changes {
		if entry.Seq < l.knownEnd.seq {
			continue
		}
		date := orthanc.ParseTime(entry.Date)
		if l.knownEnd.date.IsZero() {
			l.knownEnd.date = date
		}
		l.mayBeRenumbered = entry.Seq == l.knownEnd.seq && date.After(l.knownEnd.date)
		return l.mayBeRenumbered, nil
	}
	if !page.Done {
		return false, nil
	}
	if len(page.Changes) > 0 { // Only an empty page has the newest Seq that was written.
		if page, err = readPage(l.client, l.knownEnd.seq, 1); err != nil {
			return false, err
		}
	}
	l.mayBeRenumbered = page.Last < l.knownEnd.seq
	if !l.mayBeRenumbered && l.knownEnd.date.IsZero() {
		l.knownEnd.date = time.Now().Truncate(time.Second)
	}
	return false, nil
}

// findRenumbering returns nil unless the log has a change that proves a renumbering.
func (l *changeLog) findRenumbering() (*renumbering, error) {
	newest, err := lastChange(l.client)
	if err != nil {
		return nil, err
	}
	if l.knownEnd.date.IsZero() { // Version 1.3.0 stored no date, so the new changes cannot be told from the old.
		return &renumbering{After: newest.Seq, At: time.Now().Truncate(time.Second)}, nil
	}
	var found *renumbering
	// The dates rise with the Seqs, so a binary search finds the first new change.
	for low, high := int64(0), min(newest.Seq, l.knownEnd.seq)-1; low <= high; {
		after := low + (high-low)/2
		if found == nil {
			after = high
		}
		page, err := readPage(l.client, after, 1)
		if err != nil || len(page.Changes) == 0 {
			return found, err
		}
		first := page.Changes[0]
		date := orthanc.ParseTime(first.Date)
		switch {
		case date.After(l.knownEnd.date) && first.Seq <= l.knownEnd.seq:
			found = &renumbering{After: first.Seq - 1, At: date}
			high = after - 1
		case found == nil:
			return nil, nil
		default:
			low = after + 1
		}
	}
	return found, nil
}

// handleRenumbering continues at the first change that has an old Seq, and has the operator check the archive.
func (f *follower) handleRenumbering(r *renumbering) {
	f.marks.renumbering.Store(r)
	// Changes from before are gone from the log, although their images may exist.
	f.forgetAfter(logEnd{seq: r.After}, func(c *change) bool { return !c.arrivedAt.After(r.At) })
	if f.isClosed() { // The later Seqs now belong to another time.
		f.log.end = min(f.log.end, r.After)
	}
	f.dispatcher.engine.ReportGap(f.server, causeRenumbered)
}
