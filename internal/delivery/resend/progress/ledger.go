// Package progress decides whether the images that an operator has requested have arrived. It calls nothing,
// takes no lock and reads no clock.
//
// An image counts as arrived only after Confirm. The engine also visits the awaited studies in turn, and
// reports where each image is. One that is no longer on its way has failed, so an image that merely
// disappears is never confirmed, and no missed event can make a request wait forever.
package progress

import (
	"maps"
	"slices"
	"time"
)

// reorderTime is how long package forward may take to order or to queue the images again that it has withdrawn.
const reorderTime = 10 * time.Second

// Study names one study on its way to one destination.
type Study struct{ Destination, ID string }

// Counts counts images. Requested is always the sum of the others. AlreadyPresent counts those whose UIDs the archive
// had from another source.
type Counts struct{ Requested, Remaining, Confirmed, AlreadyPresent, Failed int }

// Place says where an awaited image is.
type Place int

// The values of Place.
const (
	Absent    Place = iota // It is neither ordered nor listed.
	Requested              // It is sent for an operator, whatever the state of its archive.
	Scheduled              // An automatic job is sending it, or it waits for its first one.
	Idle                   // It waits for a retry.
	Stopped                // It is held or lost, or its job is paused.
)

// Observation describes an awaited image and its archive.
type Observation struct {
	Place Place
	// TriedAt is when an Idle image or its study was last resent, by any Orthanc.
	TriedAt time.Time
	// IsArchivePaused is true if no automatic job can start, and IsArchiveHung if waiting would take hours.
	IsArchivePaused, IsArchiveHung bool
	// IsStudyArriving is true if the study has images that are not due yet, as all are for a while after a failover.
	IsStudyArriving bool
}

// Step is what follows from an Observation.
type Step int

// The values of Step.
const (
	Wait Step = iota
	GiveUp
	Send   // The engine must request the image, or a failure from before the request would count as its result.
	LookUp // Another Orthanc has dealt with the image, and only the database knows the result.
)

// Ledger holds the awaited images. The zero value is ready for use.
type Ledger struct {
	counts  Counts
	studies map[Study]*awaitedStudy
	turns   []Study // It has each study with open images, and may have some whose images were just settled.
}

type awaitedStudy struct {
	requestedAt time.Time
	open        map[string]withdrawal
	settled     map[string]bool
	hasTurn     bool
}

// withdrawal is zero unless the order of an image has been withdrawn.
type withdrawal struct {
	at       time.Time
	isMarked bool
}

// Counts returns the present counts.
func (l *Ledger) Counts() Counts { return l.counts }

// Await counts an image as requested at a time, unless it is open or has its result for that request.
func (l *Ledger) Await(key Study, image string, requestedAt time.Time) {
	if l.studies == nil {
		l.studies = map[Study]*awaitedStudy{}
	}
	if l.studies[key] == nil {
		l.studies[key] = &awaitedStudy{open: map[string]withdrawal{}, settled: map[string]bool{}}
	}
	study := l.studies[key]
	if requestedAt.After(study.requestedAt) {
		study.requestedAt = requestedAt
		clear(study.settled)
	}
	if l.IsOpen(key, image) || study.settled[image] {
		return
	}
	study.open[image] = withdrawal{}
	l.counts.Requested++
	l.counts.Remaining++
	if !study.hasTurn {
		study.hasTurn = true
		l.turns = append(l.turns, key)
	}
}

// IsOpen reports whether an image is awaited, and has no result yet.
func (l *Ledger) IsOpen(key Study, image string) (isOpen bool) {
	if study := l.studies[key]; study != nil {
		_, isOpen = study.open[image]
	}
	return isOpen
}

// Awaits reports whether any image of a study is open.
func (l *Ledger) Awaits(key Study) bool { return l.studies[key] != nil && len(l.studies[key].open) > 0 }

// Confirm counts an open image as arrived. WasPresent says that the archive had it from another source.
func (l *Ledger) Confirm(key Study, image string, wasPresent bool) {
	if wasPresent {
		l.settle(key, image, &l.counts.AlreadyPresent)
	} else {
		l.settle(key, image, &l.counts.Confirmed)
	}
}

// Fail counts an open image as not arrived.
func (l *Ledger) Fail(key Study, image string) { l.settle(key, image, &l.counts.Failed) }

// Withdraw notes that an image has left the queue without a result. IsMarked says that another Orthanc has
// settled it. Otherwise it has to be ordered again, and its absence proves nothing.
func (l *Ledger) Withdraw(now time.Time, key Study, image string, isMarked bool) {
	if l.IsOpen(key, image) {
		l.studies[key].open[image] = withdrawal{at: now, isMarked: isMarked}
	}
}

// Turns returns how many calls of NextStudy visit each study once.
func (l *Ledger) Turns() int { return len(l.turns) }

// NextStudy returns the study whose turn it is, and its open images, if any. Turns must not be zero.
func (l *Ledger) NextStudy() (key Study, images []string, requestedAt time.Time) {
	key = l.turns[0]
	l.turns = l.turns[1:]
	study := l.studies[key]
	if study.hasTurn = len(study.open) > 0; study.hasTurn {
		l.turns = append(l.turns, key)
	}
	return key, slices.Collect(maps.Keys(study.open)), study.requestedAt
}

// Observe decides about an open image. With GiveUp, it has counted the image as not arrived.
func (l *Ledger) Observe(now time.Time, key Study, image string, seen Observation) Step {
	study := l.studies[key]
	switch withdrawn := study.open[image]; {
	case withdrawn.isMarked && seen.Place == Absent:
		return LookUp
	case withdrawn.isMarked: // The image is listed or ordered again, so the mark says nothing about what follows.
		study.open[image] = withdrawal{}
	case seen.Place == Absent && !withdrawn.at.IsZero():
		if seen.IsStudyArriving || now.Sub(withdrawn.at) < reorderTime {
			return Wait
		}
	}
	switch {
	case seen.IsArchiveHung:
	case seen.Place == Requested, seen.Place == Scheduled && !seen.IsArchivePaused:
		return Wait
	case seen.Place == Idle && seen.TriedAt.Before(study.requestedAt):
		return Send
	}
	l.Fail(key, image)
	return GiveUp
}

// Compact frees the memory for settled images once none remains, and keeps the counts. The engine calls
// it when no request can add further images.
func (l *Ledger) Compact() {
	if l.counts.Remaining == 0 {
		*l = Ledger{counts: l.counts}
	}
}

func (l *Ledger) settle(key Study, image string, count *int) {
	if l.IsOpen(key, image) {
		delete(l.studies[key].open, image)
		l.studies[key].settled[image] = true
		l.counts.Remaining--
		*count++
	}
}
