package resend

import (
	"math/rand/v2"
	"slices"
)

// A resend job that fails as a whole may have been too large, or may have contained one image that
// the archive cannot process. Its items are then sent again in two halves, and so on.
//
// If the archive has rejected the size, halving goes on until the parts fit. After any other failure
// it goes on only if the archive has stored the other half. An outage thus costs two more jobs per
// batch, and a single bad image in a full batch sixteen.
//
// The size that fitted is not remembered, because images differ too much for a count to be a limit.

// half is one half of a batch that has failed. The sendState of its items names the half, and they
// are sent together.
type half struct {
	other *half // It is nil if the batch was too large.

	stored bool // The archive has confirmed some of the items.
	// If this half has failed and the other half fails too, the items get this hold and cause.
	hold  Hold
	cause string
}

// closeHalf limits the half of a batch to the items that are about to be sent. The others are in a
// user's job, and are sent on their own afterwards, so that neither half has to wait for them.
func (b *batch) closeHalf() {
	for _, it := range b.group.items {
		if b.half != nil && it.sending.half == b.half && it.sending.batch != b {
			it.sending.leaveHalf()
		}
	}
}

// continueInHalves takes the items that a resend job has not delivered out of its batch, to send them
// again in smaller jobs. It reports false, and changes nothing, if that cannot help.
func (s *settlement) continueInHalves(items []*item, hold Hold) bool {
	j, failure := s.job, s.evidence.failure()
	if j.batch == nil || j.end != endFailed || s.stopping || len(j.Instances) < 2 {
		return false
	}
	// An item outside the batch has failed again after the batch's own item had gone.
	items = slices.DeleteFunc(slices.Clone(items), func(it *item) bool { return it.sending.batch != j.batch })
	if len(items) == 0 {
		return false
	}
	tooLarge := failure != nil && failure.TooLarge
	// A job makes no upload if Orthanc cannot read its first file.
	divisible := failure != nil && failure.Divisible || len(s.evidence.candidates) == 0
	if !tooLarge && !divisible {
		return false
	}
	switch h := j.batch.half; {
	case tooLarge:
		s.sender.halveLocked(items, false)
	case h != nil && h.other != nil:
		for _, it := range items {
			it.sending.awaitOtherHalf()
		}
		h.hold = hold
		h.cause = s.cause()
	default:
		s.sender.scheduleRetryLocked(items[0].group, &j.batch.submission, true, failure)
		s.sender.halveLocked(items, true)
	}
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
				s.progress.countFailed(it)
				it.sending.finish()
			}
			if h.hold != notHeld {
				s.logHeld(s.backlog.move(items, g.To, h.hold, h.cause)[0].group)
			}
		}
	}
}
