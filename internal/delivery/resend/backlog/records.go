package backlog

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// These are the causes of the instances from the list of version 1.0.0.
var (
	causeLegacy        = cause.Text("the upload failed before the plugin was upgraded")
	causeLegacyRefused = cause.Text("before the plugin was upgraded, the job was either rejected by the archive or cancelled")
	causeLegacyLater   = cause.Text("the images arrived in Orthanc after a job for their study or patient had failed")
)

// causeIncompleteUpload is the cause of ProxyEntry.Others.
var causeIncompleteUpload = cause.Text("an upload of this study failed before Orthanc was upgraded, and it is unknown whether these images belonged to it")

func groupRecordKey(k Key) string {
	return journal.Key(journal.GroupRecord, k.Hash, string(k.Hold), k.Study)
}

func itemRecordKey(it *item) string {
	return journal.Key(journal.ItemRecord, it.group.key.Hash, string(it.group.key.Hold), it.group.key.Study, it.instance)
}

func staleLabelRecordKey(ref LabelRef) string {
	return journal.Key(journal.StaleLabelRecord, ref.Label, ref.Instance)
}

// Restore merges the journal of a process that has ended. It returns the sorted keys of the records that it has not
// read, because they are damaged or are not the backlog's.
func (b *Backlog) Restore(records map[string]json.RawMessage, hasCrashed bool) (unread []string) {
	if hasCrashed {
		b.NoteCrash()
	}
	for _, key := range slices.Sorted(maps.Keys(records)) { // This restores each group before its items.
		if !b.restoreRecord(strings.Split(key, "/"), records[key], hasCrashed) {
			unread = append(unread, key)
		}
	}
	for _, g := range b.groups {
		b.removeIfEmpty(g)
	}
	return unread
}

func (b *Backlog) restoreRecord(key []string, value json.RawMessage, hasCrashed bool) (isRead bool) {
	switch kind, fields := key[0], key[1:]; {
	case kind == journal.GroupRecord && len(fields) == 3 && fields[1] != journal.OutageHold && fields[1] != journal.DroppedHold:
		var stored storedGroup
		if json.Unmarshal(value, &stored) != nil || stored.To.Hash != fields[0] {
			return false
		}
		g := b.ensureGroup(stored.To, Hold(fields[1]), fields[2])
		stored.UnknownJobs += g.details.UnknownJobs
		g.adopt(stored)
		if hasCrashed { // A stop can leave a queued job unsettled.
			g.inheritCrashes(stored)
		}
		b.takeOwnership(g)
		b.journal.Put(groupRecordKey(g.key), g.stored())
	case kind == journal.ItemRecord && len(fields) == 4:
		var details itemDetails
		if json.Unmarshal(value, &details) != nil {
			return false
		}
		// After a crash, a new item may have been stored without its group. Skipping the item loses
		// nothing, because the job or the label from which it was made still exists.
		if g := b.groups[Key{fields[0], Hold(fields[1]), fields[2]}]; g != nil && g.items[fields[3]] == nil {
			b.add(g, fields[3], details)
		}
	case kind == journal.StaleLabelRecord && len(fields) == 2:
		if ref := (LabelRef{fields[0], fields[1]}); b.find(ref) == nil {
			b.markStaleLabel(ref)
		}
	default:
		return false
	}
	return true
}

// LegacyResource describes one patient, study, series or instance of a job in the list of version 1.0.0.
type LegacyResource struct {
	ID, Job   string
	To        archives.Destination
	FailedAt  time.Time // It is zero if the job was still open.
	IsRefused bool      // The archive refused the images, or a user cancelled the job.

	Meant, Later []string                     // These instances arrived before and after the job began.
	Instances    map[string]*orthanc.Instance // It lacks the instances that were deleted.
}

// ProxyEntry describes an entry of the proxy's list, after its images have been looked up.
type ProxyEntry struct {
	To    archives.Destination
	Study string // It is empty if the entry stands for unknown studies.
	Hold  Hold
	Cause cause.Cause
	Since time.Time

	Listed     []string // These instances were not confirmed.
	Others     []string // These instances of the study may have belonged to the upload too.
	HasDeleted bool     // Orthanc no longer has all of the listed instances.
}

// MigrateProxyEntry adds an entry of the proxy's list.
func (b *Backlog) MigrateProxyEntry(entry ProxyEntry, instances map[string]*orthanc.Instance) {
	if entry.Study == "" || entry.HasDeleted {
		if g := b.ensureGroup(entry.To, holdLost, entry.Study); entry.Since.Before(g.details.Since) {
			g.details.Since = entry.Since
		}
	}
	if entry.Study == "" {
		b.RecordGap(entry.To, entry.Cause)
	} else if entry.HasDeleted {
		b.reportUnknownJob(entry.To, entry.Study, causeDeleted)
	}
	resource := LegacyResource{To: entry.To, FailedAt: entry.Since, Instances: instances}
	b.migrateInstances(resource, entry.Listed, entry.Hold, entry.Cause)
	b.migrateInstances(resource, entry.Others, HoldMigrated, causeIncompleteUpload)
}

// Migrate adds the instances of a resource. If several jobs name an instance, waiting wins over held.
func (b *Backlog) Migrate(resource LegacyResource) {
	switch {
	case len(resource.Instances) == 0:
		b.reportUnknownJob(resource.To, resource.ID, causeDeleted)
	case resource.IsRefused:
		b.migrateInstances(resource, resource.Meant, HoldMigrated, causeLegacyRefused)
	default:
		b.migrateInstances(resource, resource.Meant, NotHeld, causeLegacy)
	}
	b.migrateInstances(resource, resource.Later, HoldMigrated, causeLegacyLater)
}

func (b *Backlog) migrateInstances(resource LegacyResource, ids []string, hold Hold, cause cause.Cause) {
	for _, id := range ids {
		info := resource.Instances[id]
		existing := slices.DeleteFunc(b.itemsOf(resource.To.Hash, id), func(it *item) bool { return !it.isReplaceable() })
		if info == nil || hold != NotHeld && len(existing) > 0 {
			continue
		}
		g := b.ensureGroup(resource.To, hold, info.Study)
		if len(g.items) == 0 {
			if !resource.FailedAt.IsZero() && resource.FailedAt.Before(g.details.Since) {
				g.details.Since = resource.FailedAt
			}
			g.details.Cause = cause
			g.retry.ScheduleAt(g.details.Since.Add(schedule.RetryDelay))
			b.saveGroup(g)
		}
		added := b.add(g, id, itemDetails{Job: resource.Job, File: info.FileUUID, MayBeStored: true})
		for _, it := range existing {
			if it != added {
				b.remove(it)
			}
		}
	}
}
