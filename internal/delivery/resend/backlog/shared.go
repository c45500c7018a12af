package backlog

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// SharedGroup describes a group to the other Orthancs. It is stored as JSON in the study's metadata.
type SharedGroup struct {
	storedGroup
	MayBeStored bool `json:"may_be_stored,omitempty"` // It is true for all instances.
	SharesUID   bool `json:"shares_uid,omitempty"`    // It is true for any instance.
}

// Share returns the description that replaces the previous one, and whether the group needs its lease. MayHaveCrashed
// is about the writer of the previous one. No other Orthanc may be sending the group.
func (g *Group) Share(previous SharedGroup, mayHaveCrashed bool) (next SharedGroup, needsLease bool) {
	if mayHaveCrashed {
		g.inheritCrashes(previous.storedGroup)
	}
	mayBeStored := !g.hasItem(func(it *item) bool { return !it.details.MayBeStored })
	return SharedGroup{storedGroup: g.stored(), MayBeStored: mayBeStored, SharesUID: g.HasSharedUID()}, g.batches > 0
}

// CatchUp takes over what other Orthancs have tried since this one, and reports whether the batch is still to be sent
// now. The first two arguments are those of Share.
func (batch *Batch) CatchUp(previous SharedGroup, mayHaveCrashed bool, turn schedule.Turn) (isDue bool) {
	g := batch.group
	if mayHaveCrashed {
		g.inheritCrashes(previous.storedGroup)
	}
	if previous.To != g.details.To || !previous.LastAt.After(g.retry.Attempts().LastAt) {
		return true
	}
	g.adopt(previous.storedGroup)
	isRetryDue := turn == schedule.Again && !time.Now().Before(g.retry.Attempts().NextAt)
	return batch.request != notRequested || isRetryDue
}

// NoteLease records that the study's lease was acquired for the batch, so that its end releases the lease.
func (batch *Batch) NoteLease() { batch.isLeased = true }

// RenewLeases queues a write of the metadata of each group that has a batch.
func (b *Backlog) RenewLeases() {
	for batch := range b.batches {
		if b.caps.UsesLeases() {
			b.shareDetails(batch.group)
		}
	}
}

// IsUnknown reports whether a label in the database has no counterpart in the backlog.
func (b *Backlog) IsUnknown(ref LabelRef) bool { return b.find(ref) == nil && !b.staleLabels[ref] }

// Import adds the instances that still have their unknown labels. Describe returns the zero value for a group that the
// metadata lacks. With isRewound, they are held, because they may have been dropped in the time that the database has lost.
func (b *Backlog) Import(refs []LabelRef, instances map[string]*orthanc.Instance, describe func(study, label string) SharedGroup, isRewound bool) {
	var imported []*item
	for _, ref := range refs {
		if info := instances[ref.Instance]; info != nil && slices.Contains(info.Labels, ref.Label) && b.IsUnknown(ref) {
			imported = append(imported, b.importLabel(ref, info, describe(info.Study, ref.Label)))
		}
	}
	if len(imported) > 0 && b.caps.UsesLeases() {
		b.journal.RequestCheckpoint() // The Orthanc that wrote the labels may not survive a failover.
	}
	if isRewound {
		b.holdRewound(imported)
	}
}

func (b *Backlog) importLabel(ref LabelRef, info *orthanc.Instance, shared SharedGroup) *item {
	hold, hash := parseLabel(ref.Label)
	if shared.To.Hash != hash {
		shared = SharedGroup{To: b.servers.WithHash(hash)}
		shared.To.Hash = hash
		shared.NextAt = time.Now().Add(schedule.RetryDelay)
	}
	g := b.ensureGroup(shared.To, hold, info.Study)
	bringsDrop := hold != NotHeld && shared.Cause.Is(cause.Dropped) && !g.WasDropped()
	if !g.owned {
		g.adopt(shared.storedGroup)
	} else if bringsDrop { // With this Orthanc's own cause, a bulk resend would send the dropped images.
		g.setCause(shared.Cause)
		b.saveGroup(g)
	}
	return b.add(g, ref.Instance, itemDetails{File: info.FileUUID, Labelled: true, MayBeStored: shared.MayBeStored, SharesUID: shared.SharesUID})
}
