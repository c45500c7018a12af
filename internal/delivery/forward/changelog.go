package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/hint"
)

const (
	// pageSize is the number of changes in one request, which takes Orthanc less than 0.1 s.
	pageSize = 1000
	// readSize is the number of new changes that are queued in one go. Each of their series costs a call,
	// so a whole page would keep a slow Orthanc from sending for as long as the reading is behind.
	readSize = 100
	// gapTimeout is how late a change may appear. In PostgreSQL, a transaction takes its Seq before it
	// commits, so a change can appear below one that has already been read. Deletions and rollbacks
	// leave gaps that look the same and never fill.
	gapTimeout = time.Minute
	// rereadInterval is the least time between two readings of the gaps. rereadPauseFactor lengthens
	// it after a slow reading, so that a busy database spends only a small share of its time on them.
	rereadInterval    = time.Second
	rereadPauseFactor = 10
	// noEnd is the end of a log that is followed for ever.
	noEnd = math.MaxInt64
)

// logEntry is one of Orthanc's changes.
type logEntry struct {
	Seq        int64
	ChangeType string
	ID         string
	Date       string
}

// logPage is the response of /changes.
type logPage struct {
	Changes []logEntry
	Done    bool
	// Last is, in an empty page, the newest Seq that the database has written. It is not a safe position,
	// because it can be above the last change of the page.
	Last int64
}

// errSeqOverflow is the error for a negative Seq.
var errSeqOverflow = errors.New("the numbers in Orthanc's log of changes have overflowed")

var overflowAdvice = hint.Do("have the database number its changes from 1 again; forwarding then continues, and {command} says how to check the archive", hint.Command{"unsent"})

func readChanges(client orthanc.Client, query string) (page logPage, err error) {
	if err := client.Changes(query, &page); err != nil {
		return page, err
	}
	if page.Last < 0 || slices.ContainsFunc(page.Changes, func(e logEntry) bool { return e.Seq < 0 }) {
		return page, errSeqOverflow
	}
	return page, nil
}

func readPage(client orthanc.Client, after, limit int64) (logPage, error) {
	return readChanges(client, fmt.Sprintf("since=%d&limit=%d", after, limit))
}

// lastChange returns the newest change, which has only a Seq if the log is empty. That Seq falls if the
// change is deleted.
func lastChange(client orthanc.Client) (logEntry, error) {
	page, err := readChanges(client, "last")
	if len(page.Changes) > 0 {
		return page.Changes[0], err
	}
	return logEntry{Seq: page.Last}, err
}

// seqBefore returns the position from which the log has the changes since a recent time. Dates count
// whole seconds and may come from another machine's clock, so it goes back one page at most.
func seqBefore(client orthanc.Client, since time.Time) (int64, error) {
	newest, err := lastChange(client)
	if err != nil {
		return 0, err
	}
	last := newest.Seq
	page, err := readPage(client, max(0, last-pageSize), pageSize)
	for _, entry := range page.Changes {
		if !orthanc.ParseTime(entry.Date).Before(since) {
			return min(entry.Seq-1, last), nil
		}
	}
	return last, err
}

// gap is a part of the log in which changes may still appear.
type gap struct {
	seqRange
	expiresAt time.Time
}

// changeLog reads Orthanc's log, and returns each new image once.
type changeLog struct {
	client     orthanc.Client
	outOfOrder bool  // Changes can appear late, which is possible with any database plugin.
	end        int64 // Later changes are not read. It is noEnd while the destination has Forward.

	top      int64  // The highest Seq that has been read.
	knownEnd logEnd // It is above top while the reading is behind.
	gaps     []gap  // They are sorted, and below top.
	rereadAt time.Time

	// completeAt is the time up to which the images have been read. It lags while the reading is behind.
	completeAt time.Time
	isBehind   bool

	mayBeRenumbered bool // See compareWithEnd.
}

func newChangeLog(client orthanc.Client, outOfOrder bool, stored position) *changeLog {
	return &changeLog{
		client:     client,
		outOfOrder: outOfOrder,
		end:        stored.end(),
		top:        stored.Seq,
		knownEnd:   stored.knownEnd(),
		isBehind:   true,
	}
}

// finalSeq returns the Seq up to which no further change will be returned.
func (l *changeLog) finalSeq() int64 {
	if len(l.gaps) > 0 {
		return l.gaps[0].first() - 1
	}
	return l.top
}

// gapFrom returns the index of the first gap that ends at or after a Seq.
func (l *changeLog) gapFrom(seq int64) int {
	i, _ := slices.BinarySearchFunc(l.gaps, seq, func(g gap, seq int64) int { return cmp.Compare(g.last(), seq) })
	return i
}

// hasGapIn reports whether a change may still appear in a range that is below top.
func (l *changeLog) hasGapIn(r seqRange) bool {
	i := l.gapFrom(r.first())
	return i < len(l.gaps) && l.gaps[i].first() <= r.last()
}

// readNew passes the images after top to accept, page by page, until the log or ctx ends or hasRoom
// returns false. If accept fails, the next call passes the same images again.
func (l *changeLog) readNew(ctx context.Context, hasRoom func() bool, accept func([]*change) error) error {
	for ctx.Err() == nil && hasRoom() {
		startedAt := time.Now()
		// The page begins with the last change that has been read, to see whether it is still the same.
		page, err := readPage(l.client, max(0, l.top-1), readSize)
		if err != nil {
			return err
		}
		if isReplaced, err := l.compareWithEnd(page); err != nil || isReplaced {
			return err // Reading on would raise the known end, and so destroy the evidence.
		}
		unread := slices.DeleteFunc(page.Changes, func(e logEntry) bool { return e.Seq <= l.top })
		entries := slices.DeleteFunc(slices.Clone(unread), func(e logEntry) bool { return e.Seq > l.end })
		if err := accept(l.newImages(entries)); err != nil {
			return err
		}
		for _, entry := range entries {
			l.completeAt = l.arrivalOf(entry)
			l.skipTo(entry.Seq-1, startedAt)
			l.top = entry.Seq
			l.raiseKnownEnd(entry)
		}
		l.isBehind = !page.Done && len(entries) == len(unread) && len(entries) > 0
		if !l.isBehind {
			l.completeAt = startedAt
			if l.end != noEnd {
				l.skipTo(l.end, startedAt)
			}
			return nil
		}
	}
	return l.peekAtEnd()
}

// peekAtEnd learns how far the log goes without reading it.
func (l *changeLog) peekAtEnd() error {
	newest, err := lastChange(l.client)
	if err != nil {
		return err
	}
	l.isBehind = l.isBehind || newest.Seq > l.top
	page, err := readPage(l.client, max(0, l.knownEnd.seq-1), 1)
	if err != nil {
		return err
	}
	if _, err := l.compareWithEnd(page); err != nil || l.mayBeRenumbered {
		return err
	}
	l.raiseKnownEnd(newest)
	return nil
}

func (l *changeLog) raiseKnownEnd(entry logEntry) {
	if entry.Seq > l.knownEnd.seq {
		l.knownEnd = logEnd{entry.Seq, orthanc.ParseTime(entry.Date)}
	}
}

// skipTo moves top over Seqs that a reading has not found. They are a gap unless they were already old
// when that reading began.
func (l *changeLog) skipTo(seq int64, readAt time.Time) {
	expiresAt := l.completeAt.Add(gapTimeout)
	if l.outOfOrder && seq > l.top && expiresAt.After(readAt) {
		l.gaps = append(l.gaps, gap{seqRange{l.top + 1, seq}, expiresAt})
	}
	l.top = max(l.top, seq)
}

// readGaps passes the images that have appeared late to accept, and forgets the gaps that have expired.
func (l *changeLog) readGaps(accept func([]*change) error) error {
	startedAt := time.Now()
	if startedAt.Before(l.rereadAt) {
		return nil
	}
	for next := 0; next < len(l.gaps); {
		after := l.gaps[next].first() - 1
		page, err := readPage(l.client, after, min(pageSize, l.gaps[len(l.gaps)-1].last()-after))
		if err != nil {
			return err
		}
		late := slices.DeleteFunc(slices.Clone(page.Changes), func(e logEntry) bool { return !l.hasGapIn(seqRange{e.Seq, e.Seq}) })
		if err := accept(l.newImages(late)); err != nil {
			return err
		}
		for _, entry := range late {
			l.fillGap(entry.Seq)
		}
		if page.Done || len(page.Changes) == 0 {
			break
		}
		next = l.gapFrom(page.Changes[len(page.Changes)-1].Seq + 1)
	}
	l.gaps = slices.DeleteFunc(l.gaps, func(g gap) bool { return !g.expiresAt.After(startedAt) })
	l.rereadAt = time.Now().Add(max(rereadInterval, rereadPauseFactor*time.Since(startedAt)))
	return nil
}

// fillGap takes one Seq out of its gap.
func (l *changeLog) fillGap(seq int64) {
	i := l.gapFrom(seq)
	g := l.gaps[i]
	parts := []gap{{seqRange{g.first(), seq - 1}, g.expiresAt}, {seqRange{seq + 1, g.last()}, g.expiresAt}}
	parts = slices.DeleteFunc(parts, func(part gap) bool { return part.first() > part.last() })
	l.gaps = slices.Replace(l.gaps, i, i+1, parts...)
}

func (l *changeLog) newImages(entries []logEntry) (changes []*change) {
	for _, entry := range entries {
		if entry.ChangeType == "NewInstance" {
			changes = append(changes, &change{seq: entry.Seq, image: entry.ID, arrivedAt: l.arrivalOf(entry)})
		}
	}
	return changes
}

// arrivalOf returns when a change appeared, by this machine's clock. Its Date counts whole seconds and
// may come from another clock, so it matters only after a pause in the reading, such as a restart.
func (l *changeLog) arrivalOf(entry logEntry) time.Time {
	now := time.Now()
	dated := orthanc.ParseTime(entry.Date).Add(time.Second)
	switch {
	case dated.After(now):
		return now
	case dated.Before(l.completeAt):
		return l.completeAt
	}
	return dated
}

// rewind makes the log return the changes after an earlier end again.
func (l *changeLog) rewind(end logEnd) {
	seq := end.seq
	l.top = min(l.top, seq)
	l.knownEnd = end
	l.mayBeRenumbered = false
	l.gaps = slices.DeleteFunc(l.gaps, func(g gap) bool { return g.first() > seq })
	for i, g := range l.gaps {
		l.gaps[i].seqRange = seqRange{g.first(), min(g.last(), seq)}
	}
}
