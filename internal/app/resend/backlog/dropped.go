package backlog

import "strings"

// CauseDropped ends the cause of the images that are held again after their study was dropped. The sentence is the
// only mark of such a group, because older versions would not see a new label. It is a stored format: do not reword it.
const CauseDropped = "the study was dropped, and an earlier job of a user has failed since; a resend would send only these images, not the whole study"

// WasDropped reports whether the group is held again after an operator has dropped its study, perhaps to withhold it.
// A waiting group can have the same cause, but an operator has then resent the study by name.
func (g *Group) WasDropped() bool { return g.key.Hold != NotHeld && marksDrop(g.details.Cause) }

// setCause keeps the cause that marks a drop. A later cancel would otherwise let a bulk resend send the study.
func (g *Group) setCause(cause string) {
	if !g.WasDropped() {
		g.details.Cause = cause
	}
}

func marksDrop(cause string) bool { return strings.HasSuffix(cause, CauseDropped) }
