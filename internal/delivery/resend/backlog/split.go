package backlog

import (
	"math/rand/v2"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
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
	cause cause.Cause
}

// SplitOrder has the waiting images that the job of an order has not delivered sent again in halves, if that can help.
func (b *Backlog) SplitOrder(hash string, undelivered []string, failure schedule.Failure) {
	var items []*item
	for _, id := range undelivered {
		if it := b.findWaiting(hash, id); it != nil && it.sending.isIdle() {
			items = append(items, it)
		}
	}
	if split := failure.Split(); split != schedule.NoSplit && b.servers.IsAutomatic(hash) {
		b.halve(items, split == schedule.Bisect)
	}
}

// isBisecting reports whether the batch is one of two halves that look for a bad image.
func (batch *Batch) isBisecting() bool { return batch.half != nil && batch.half.other != nil }

// closeHalf limits the half of a batch to the items that are about to be sent. The others do not fit
// or are in a user's job. They are sent on their own afterwards, so that neither half has to wait for them.
func (batch *Batch) closeHalf() {
	for _, it := range batch.group.items {
		if batch.half != nil && it.sending.half == batch.half && it.sending.batch != batch {
			it.sending.leaveHalf()
		}
	}
}

// halve requests items in two halves. They are chosen at random, so that two bad images do not
// fail both halves at every attempt.
func (b *Backlog) halve(items []*item, dependOnEachOther bool) {
	rand.Shuffle(len(items), func(i, k int) { items[i], items[k] = items[k], items[i] }) //nolint:gosec // The order need not be secret.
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
		b.request(it, requestHalf)
	}
}

// decideFailedHalves continues with, or gives up on, each failed half of a group whose other
// half has its result.
func (b *Backlog) decideFailedHalves(g *Group) {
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
			b.halve(items, true)
		default:
			for _, it := range items {
				it.sending.finish()
			}
			if h.hold != NotHeld {
				b.hold(items, g.details.To, h.hold, h.cause)
			}
		}
	}
}

// awaitOtherHalf has the failed items of a half wait. They get the hold and the cause if the other half fails too.
func (batch *Batch) awaitOtherHalf(items []*item, hold Hold, cause cause.Cause) {
	for _, it := range items {
		it.sending.awaitOtherHalf()
	}
	batch.half.hold = hold
	batch.half.cause = cause
}
