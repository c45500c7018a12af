package backlog

import "orthanc-oauth/internal/app/cause"

// CauseLeftOut is the cause of the images that are held because of their server's rules. They are stored with
// HoldCancelled, because older versions would not see a new label, and because deleting them is no loss either.
var CauseLeftOut = cause.Cause{Kind: cause.LeftOut, Text: "the server's Match or Exclude leave the study out"}

func (g *Group) isLeftOut() bool {
	return g.key.Hold != NotHeld && !g.IsLost() && g.details.Cause.Is(cause.LeftOut)
}

// OverridesRules reports whether an operator has named the study while it was held because of the rules. Naming it
// before that is not enough, because nothing has told the operator that it does not belong in the archive.
func (batch *Batch) OverridesRules() bool { return batch.overridesRules }

// HoldLeftOut ends a batch whose study the rules leave out, and holds the waiting instances of that study.
func (b *Backlog) HoldLeftOut(batch *Batch) {
	items := batch.group.itemsOfJob("")
	b.Abandon(batch)
	if len(items) == 0 {
		return
	}
	held := b.move(items, batch.group.details.To, HoldCancelled, CauseLeftOut)[0].group
	if !held.isLeftOut() { // It has kept the cause of a drop.
		held.details.Cause = CauseLeftOut.And(held.details.Cause)
		b.saveGroup(held)
	}
	b.logHeld(held)
}
