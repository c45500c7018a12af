package backlog

import "regexp"

// Hold is the reason why instances are not sent automatically.
type Hold string

// The reasons for a hold. Unless they follow from the configuration, they are stored in labels, so their values must
// not change. A new stored one also belongs in labelPattern, and Orthancs with an older version do not see the images
// that have its label.
const (
	HoldRefused    Hold = "refused"   // The archive refused the images. A plain resend includes them.
	HoldOwnHeaders Hold = "headers"   // The job had its own HttpHeaders, which are not stored.
	HoldPaused     Hold = "paused"    // The job was paused when Orthanc stopped, or a large file keeps crashing Orthanc.
	HoldCancelled  Hold = "cancelled" // The job was probably cancelled, but Orthanc did not confirm that.
	HoldMigrated   Hold = "migrated"  // An earlier list does not say whether to send them.
	HoldFailover   Hold = "failover"  // The database went back to an earlier state, and forgot what became of them.

	HoldLeftOut Hold = "left_out" // The server's rules leave the study out. It is never stored; see CauseLeftOut.

	// These two follow from the configuration, and end if it is changed back.
	HoldURLChanged    Hold = "url_changed"
	HoldServerRemoved Hold = "server_removed"
)

// A group stores its whole state as a Hold. NotHeld stands for the state waiting, and holdLost for lost.
const (
	NotHeld  Hold = ""
	holdLost Hold = "lost"
)

// NeedsDecision reports whether only a resend that selects held studies sends the instances. A plain resend includes those
// that the archive has refused, because the archive is free to refuse them again.
func (h Hold) NeedsDecision() bool { return h != NotHeld && h != HoldRefused }

// DropGivesUp reports whether a drop gives up only the held instances. Every other drop keeps their study from send.
func (h Hold) DropGivesUp() bool { return h == HoldRefused }

// labelPattern matches the labels of the backlog. It captures the hold and the destination's hash.
var labelPattern = regexp.MustCompile(`^(?:unsent|held-(refused|headers|paused|cancelled|migrated|failover))-([0-9a-f]{16})$`)

// LabelRef names one label on one instance.
type LabelRef struct{ Label, Instance string }

// IsLabel reports whether a label is one of the backlog's.
func IsLabel(label string) bool { return labelPattern.MatchString(label) }

// parseLabel reads a label for which IsLabel is true.
func parseLabel(label string) (hold Hold, hash string) {
	match := labelPattern.FindStringSubmatch(label)
	return Hold(match[1]), match[2]
}

// Key identifies a group.
type Key struct {
	Hash  string // of the destination
	Hold  Hold
	Study string // Orthanc's id. It is empty if instances were deleted before their study was known.
}

// Label returns the label on the instances of the group. For a lost group, the result only
// serves as a key, because there are no instances to label.
func (k Key) Label() string {
	if k.Hold == NotHeld {
		return "unsent-" + k.Hash
	}
	return "held-" + string(k.Hold) + "-" + k.Hash
}
