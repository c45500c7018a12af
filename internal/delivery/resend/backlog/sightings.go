package backlog

import (
	"slices"
	"strings"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

var causeFailover = cause.Text("Orthanc's database went back to an earlier state, as it does after a failover or a restore; the images may have been delivered or dropped in the time that was lost")

// Sighting is what Orthanc has said about an instance.
type Sighting struct {
	ID          string
	Info        *orthanc.Instance // It is nil if the instance no longer exists.
	DeletedHere bool              // This Orthanc has deleted the instance.
}

// Rank returns the place of an instance in the order in which they were added, or false if it is not listed.
// Looking instances up in that order is cheap, because it keeps each series together.
func (b *Backlog) Rank(instance string) (rank int, isListed bool) {
	if items := b.byInstance[instance]; len(items) > 0 {
		return items[0].serial, true
	}
	return 0, false
}

// MayBeConfirmed reports whether a job may have delivered an instance before it was deleted, so that its sighting has
// to wait for that job. That is impossible while its only job is a resend job that is still queued.
func (b *Backlog) MayBeConfirmed(instance string) bool {
	return slices.ContainsFunc(b.byInstance[instance], func(it *item) bool {
		isOnlyQueued := it.sending.batch != nil && b.hooks.IsOnlyQueued(it.sending.batch, instance)
		return b.isBeingSent(it) && !isOnlyQueued
	})
}

// ApplySightings updates the backlog with what Orthanc has said about instances. They may have been deleted or
// overwritten, or another Orthanc may have removed their label.
func (b *Backlog) ApplySightings(sightings []Sighting) {
	lostByCause := map[cause.Cause][]*item{}
	var rewound []*item
	for _, seen := range sightings {
		for _, it := range slices.Clone(b.byInstance[seen.ID]) {
			it.content = FileOf(seen.Info)
			switch {
			case it.group.IsLost():
			case seen.Info == nil:
				if cause := causeOfLoss(it, seen.DeletedHere, b.caps.SharedDatabase); !cause.IsZero() {
					lostByCause[cause] = append(lostByCause[cause], it)
				} else {
					b.forget(it) // Its owner knows better whether it was confirmed first.
				}
			case slices.Contains(seen.Info.Labels, it.group.key.Label()):
				it.details.File = seen.Info.FileUUID
				it.rewound = false
			case it.rewound:
				rewound = append(rewound, it)
			default:
				b.handleMissingLabel(it, seen.Info)
			}
		}
	}
	for cause, items := range lostByCause {
		b.markLost(items, cause)
	}
	b.holdRewound(rewound)
}

// causeOfLoss says why an instance no longer exists. It returns "" unless this Orthanc has recorded or deleted the
// instance. The others cannot tell a loss from a study that a script deleted after its delivery, and would raise false
// alarms. A receipt would need a place in the database, and the study is gone.
func causeOfLoss(it *item, deletedHere, isShared bool) cause.Cause {
	switch {
	case it.rewound:
		return causeLostInFailover
	case deletedHere, it.group.owned && !isShared:
		return causeDeleted
	case it.group.owned:
		return causeDeletedElsewhere
	}
	return cause.Cause{}
}

// handleMissingLabel deals with an instance that exists without the label of its item. An overwritten instance
// stays listed even if another Orthanc has delivered it, because it is unknown which version has arrived.
func (b *Backlog) handleMissingLabel(it *item, info *orthanc.Instance) {
	overwritten := info.FileUUID != it.details.File // That removes the labels.
	// One label stands for all sets of headers, and the Orthanc that removed it did not know ours.
	awaitsOtherHeaders := len(it.headers) > 1 && slices.Contains(it.headers, foreignHeaders)
	switch {
	case overwritten, !it.details.Labelled:
	case !b.caps.SharedDatabase: // No other Orthanc can have removed the label, so a user has.
	case awaitsOtherHeaders:
		it.headers = slices.DeleteFunc(it.headers, func(headers string) bool { return headers == foreignHeaders })
	default:
		if !slices.ContainsFunc(info.Labels, func(label string) bool { return strings.HasSuffix(label, it.group.key.Hash) }) {
			b.hooks.Confirmed(it.group.StudyKey(), it.instance, false)
			b.noteStoredImage(it.group.StudyKey())
		}
		b.forget(it)                  // Another Orthanc has delivered, held or dropped it.
		b.journal.RequestCheckpoint() // If a failover brings the label back, this Orthanc must notice that too.
		return
	}
	details := it.details
	if overwritten {
		details = itemDetails{Job: it.details.Job, File: info.FileUUID, SharesUID: it.details.SharesUID}
	}
	details.Labelled = false
	b.saveGroup(it.group)
	b.add(it.group, it.instance, details)
}

// holdRewound keeps items whose labels the database has lost or brought back. Another Orthanc
// may have delivered or dropped them in the time that was lost, so a person has to decide.
func (b *Backlog) holdRewound(items []*item) {
	byGroup := map[*Group][]*item{}
	for _, it := range items {
		it.rewound = false
		byGroup[it.group] = append(byGroup[it.group], it)
	}
	for g, items := range byGroup {
		if !g.key.Hold.NeedsDecision() {
			b.hold(items, g.details.To, HoldFailover, causeFailover)
			continue
		}
		b.saveGroup(g)
		for _, it := range items {
			details := it.details
			details.Labelled = false
			b.add(g, it.instance, details)
		}
	}
}

// FindMissingLabels returns the labelled instances of the covered studies whose labels were not found. With
// rewound, the database has just gone back in time, and their items remember that.
func (b *Backlog) FindMissingLabels(found map[LabelRef]bool, covers func(study string) bool, rewound bool) (ids []string) {
	for _, g := range b.groups {
		if !covers(g.key.Study) {
			continue
		}
		label := g.key.Label()
		for id, it := range g.items {
			if !it.details.Labelled || found[LabelRef{label, id}] {
				continue
			}
			it.rewound = it.rewound || rewound
			ids = append(ids, id)
		}
	}
	return ids
}
