package backlog

import "orthanc-oauth/internal/domain/cause"

// CauseDropped ends the cause of the images that are held again after their study was dropped. Its kind is the
// only mark of such a group, because older versions would not see a new label.
var CauseDropped = cause.Cause{Kind: cause.Dropped, Text: cause.DroppedText}

// WasDropped reports whether the group is held again after an operator has dropped its study, perhaps to withhold it.
// A waiting group can have the same cause, but an operator has then resent the study by name.
func (g *Group) WasDropped() bool { return g.key.Hold != NotHeld && g.details.Cause.Is(cause.Dropped) }

// setCause keeps the cause that marks a drop. A later cancel would otherwise let a bulk resend send the study.
func (g *Group) setCause(cause cause.Cause) {
	if !g.WasDropped() {
		g.details.Cause = cause
	}
}

// OverridesDrop reports whether an operator has resent all instances of a batch by name while they were held after a drop.
func (batch *Batch) OverridesDrop() bool { return batch.overridesDrop }

// isKeptByDrop reports whether an item must not be sent if its study is withheld.
func (it *item) isKeptByDrop() bool { return !it.sending.overridesDrop }
