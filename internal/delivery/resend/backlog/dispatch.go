package backlog

import (
	"iter"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
)

// This file decides which waiting items may enter a batch now.

const (
	// startDelay is the time from Orthanc's start to the first automatic retry.
	startDelay = 15 * time.Second
	// takeoverDelay is the head start of the Orthanc that has recorded a failure.
	takeoverDelay = time.Minute
)

// Studies describes the waiting groups of a destination to its schedule. The Work of each is its *Group.
// StartedAt is when Orthanc started.
func (b *Backlog) Studies(hash string, startedAt time.Time) iter.Seq[schedule.Study] {
	return func(yield func(schedule.Study) bool) {
		for _, g := range b.groups {
			if g.key.Hash == hash && g.key.Hold == NotHeld && !yield(b.asStudy(g, startedAt)) {
				return
			}
		}
	}
}

// NextAttemptAt returns the earliest time at which the schedule sends a waiting group.
func (b *Backlog) NextAttemptAt(g *Group, startedAt time.Time) time.Time {
	return b.scheduleOf(g).NextAttemptAt(b.asStudy(g, startedAt))
}

func (b *Backlog) asStudy(g *Group, startedAt time.Time) schedule.Study {
	study := g.retry.AsStudy(g)
	study.IsUntried = g.isUntried()
	study.DueAt = g.details.Since
	if g.hasPlace() {
		study.Seq = g.details.Queued.Seq
	} else {
		if !g.owned && b.caps.UsesLeases() {
			study.NotBefore = study.NotBefore.Add(takeoverDelay)
		}
		study.NotBefore = later(study.NotBefore, startedAt.Add(startDelay))
	}
	study.NotBefore = later(study.NotBefore, g.blockedUntil)
	return study
}

// IsAvailable reports whether the schedule could start a job for a waiting group now.
func (b *Backlog) IsAvailable(g *Group) bool { return g.hasItem(b.isIdle) && !b.mustWait(g) }

// Open begins the batch of an available group that the schedule has chosen.
func (b *Backlog) Open(g *Group) *Batch { return b.openBatch(g, g.selectItems(b.isIdle)) }

// OpenRequested begins a batch of requested instances, or returns nil if none can be sent now. Limit bounds the open
// batches, but a study that an operator has named may exceed it. HasRoom says whether the schedule of a
// destination allows another automatic job.
func (b *Backlog) OpenRequested(limit int, hasRoom func(hash string) bool) *Batch {
	for i := 0; i < len(b.requested); {
		g := b.requested[i]
		if len(b.batches) >= limit && (!g.isUrgent || len(b.batches) >= 2*limit) { // Urgent groups come first.
			break
		}
		if !time.Now().Before(g.blockedUntil) && !b.mustWait(g) {
			if items := b.readyItems(g, hasRoom(g.key.Hash)); len(items) > 0 {
				return b.openBatch(g, items)
			}
		}
		if g.isRequested {
			i++
		}
	}
	return nil
}

// readyItems returns requested items of a group that can be sent now in one job. It ends the requests that have
// become obsolete, and takes a group without requested items out of Backlog.requested.
func (b *Backlog) readyItems(g *Group, hasRoom bool) (items []*item) {
	b.decideFailedHalves(g)
	isConfigured := b.servers.Has(g.details.To)
	isPending := false
	for _, it := range g.items {
		isObsolete := !isConfigured || b.isAlsoCancelled(it)
		if isObsolete && it.sending.phase != phaseInBatch {
			it.sending.finish()
		}
		if it.sending.reason == notRequested {
			continue
		}
		isPending = true
		isReady := it.sending.phase == phaseRequested && !b.isBeingSent(it)
		awaitsRoom := !it.sending.isManual() && !hasRoom
		belongsToBatch := len(items) == 0 || it.sending.half == items[0].sending.half
		if isReady && belongsToBatch && !awaitsRoom {
			items = append(items, it)
		}
	}
	if !isPending {
		g.isRequested = false
		g.isUrgent = false
		g.overridesRules = false
		i := slices.Index(b.requested, g)
		b.requested = slices.Delete(b.requested, i, i+1)
	}
	return items
}

// mustWait reports whether an open job keeps a group from starting another.
func (b *Backlog) mustWait(g *Group) bool {
	return b.hooks.AwaitsOwnJob(g.StudyKey(), b.nextLimit(g)) || b.awaitsLargeJob(g)
}

func (b *Backlog) nextLimit(g *Group) schedule.Size {
	return b.scheduleOf(g).NextLimit(time.Now(), &g.retry)
}

// isIdle reports whether the schedule may send an item.
func (b *Backlog) isIdle(it *item) bool {
	return it.sending.isIdle() && !b.isBeingSent(it) && !b.isAlsoCancelled(it)
}

// isBeingSent reports whether an item is in a batch, or a user's job is sending its instance.
func (b *Backlog) isBeingSent(it *item) bool {
	return it.sending.phase == phaseInBatch || b.hooks.HasActiveJob(it.group.key.Hash, it.instance)
}
