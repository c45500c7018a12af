package backlog

import "orthanc-oauth/internal/domain/cause"

// CauseLeftOut is the cause of the images that are held because of their server's rules. They are stored with
// HoldCancelled, because older versions would not see a new label, and because deleting them is no loss either.
var CauseLeftOut = cause.Cause{Kind: cause.LeftOut, Text: "the server's Match or Exclude leave the study out"}

func (g *Group) isLeftOut() bool {
	return g.key.Hold != NotHeld && !g.IsLost() && g.details.Cause.Is(cause.LeftOut)
}

// OverridesRules reports whether an operator has named the study while it was held because of the rules. Naming it
// before that is not enough, because nothing has told the operator that it does not belong in the archive.
func (batch *Batch) OverridesRules() bool { return batch.overridesRules }

// HoldUnwanted ends a batch that must not be sent, and holds the waiting instances of its study. The reason is CauseLeftOut
// or CauseDropped.
func (b *Backlog) HoldUnwanted(batch *Batch, reason cause.Cause) {
	items := batch.group.selectItems(func(it *item) bool { return reason == CauseLeftOut || it.isKeptByDrop() })
	b.Abandon(batch)
	if len(items) == 0 {
		return
	}
	held := b.move(items, batch.group.details.To, HoldCancelled, reason)[0].group
	if !held.details.Cause.Is(reason.Kind) { // It has kept the cause of a drop.
		held.details.Cause = reason.And(held.details.Cause)
		b.saveGroup(held)
	}
	b.logHeld(held)
}
