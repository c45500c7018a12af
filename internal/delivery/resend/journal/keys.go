package journal

import "strings"

// The key of a record consists of one of these kinds and further fields, joined by slashes.
const (
	ArchiveRecord    = "archive" // hash
	GroupRecord      = "group"   // hash, hold, study
	ItemRecord       = "item"    // hash, hold, study, instance
	JobRecord        = "job"     // id
	StaleLabelRecord = "unlabel" // label, instance
)

// OutageHold makes the record of an outage look like a group without items. Older versions ignore such a
// group, whereas they would report an unknown kind of record as damage.
const OutageHold = "outage"

// DroppedHold does the same for dropped images that have yet to be recorded in their study's metadata.
const DroppedHold = "dropped"

// Key returns the key of a record.
func Key(fields ...string) string { return strings.Join(fields, "/") }
