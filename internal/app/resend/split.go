package resend

import (
	"math/rand/v2"

	"orthanc-oauth/internal/app/resend/schedule"
)

// A job that fails as a whole may have been too large, or may have contained one image that the archive
// cannot process. This file sends its items again in two halves, as schedule.Failure.Split has decided.

// half is one half of a batch that has failed. The sendState of its items names the half, and they
// are sent together.
type half struct {
	other *half // It is nil if the batch was too large.

	stored bool // The archive has confirmed some of the items.
	// If this half has failed and the other half fails too, the items get this hold and cause.
	hold  Hold
	cause string
}

// isBisecting reports whether the batch is one of two halves that look for a bad image.
func (b *batch) isBisecting() bool { return b.half != nil && b.half.other != nil }

// closeHalf limits the half of a batch to the items that are about to be sent. The others do not fit
// or are in a user's job. They are sent on their own afterwards, so that neither half has to wait for them.
func (b *batch) closeHalf() {
	for _, it := range b.group.items {
		if b.half != nil && it.sending.half == b.half && it.sending.batch != b {
			it.sending.leaveHalf()
		}
	}
}

// continueInHalves has the undelivered items of the job sent again in smaller jobs. It reports false, and
// changes nothing, if that cannot help.
func (s *settlement) continueInHalves(items []*item, hold Hold) bool {
	split := s.failure.Split()
	if split == schedule.NoSplit || len(items) == 0 {
		return false
	}
	if split != schedule.AwaitOtherHalf {
		s.sender.halveLocked(items, split == schedule.Bisect)
		return true
	}
	for _, it := range items {
		it.sending.awaitOtherHalf()
	}
	s.job.batch.half.hold = hold
	s.job.batch.half.cause = s.cause()
	return true
}

// halveLocked requests items in two halves. They are chosen at random, so that two bad images do not
// fail both halves at every attempt.
func (s *sender) halveLocked(items []*item, dependOnEachOther bool) {
	rand.Shuffle(len(items), func(a, b int) { items[a], items[b] = items[b], items[a] })
	first, second := &half{}, &half{}
	if dependOnEachOther {
		first.other = second
		second.other = first
	}
	for i, it := range items {
		h := first
		if i >= len(items)/2 {
			h = second
		}
		it.sending.joinHalf(h)
		s.requestLocked(it, requestHalf)
	}
}

// decideFailedHalvesLocked continues with, or gives up on, each failed half of a group whose other
// half has its result.
func (s *sender) decideFailedHalvesLocked(g *group) {
	failed, underWay := map[*half][]*item{}, map[*half]bool{}
	for _, it := range g.items {
		if h := it.sending.half; it.sending.phase == phaseAwaitingOther {
			failed[h] = append(failed[h], it)
		} else {
			underWay[h] = true
		}
	}
	for h, items := range failed {
		switch {
		case underWay[h.other]:
		case h.other.stored && len(items) > 1:
			s.halveLocked(items, true)
		default:
			for _, it := range items {
				it.sending.finish()
			}
			if h.hold != notHeld {
				s.logHeld(s.backlog.move(items, g.To, h.hold, h.cause)[0].group)
			}
		}
	}
}
