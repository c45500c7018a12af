package backlog

import (
	"cmp"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
)

// These say why instances are lost.
var (
	causeDeleted          = cause.Text("the images were deleted, modified or recycled in Orthanc before the archive confirmed them")
	causeDeletedElsewhere = cause.Text("the images were deleted, modified or recycled through another Orthanc on this database; that Orthanc may have delivered them first")
	causeLostInFailover   = cause.Text("the images disappeared when Orthanc's database went back to an earlier state, and the archive had not confirmed them")

	causeUnknownJob = cause.Cause{Kind: cause.UnknownJob, Text: "a job ended or Orthanc stopped before the DICOMweb plugin reported which images the job sends; version 1.23 or newer of that plugin reports them in time"}
)

// maxLoggedInstances bounds the ids in one line of the log.
const maxLoggedInstances = 10

// RecordDeleted enters instances as lost that were deleted before their job was settled, or that the database has lost
// in a rollback. Orthanc can no longer name their study, so those that are not listed count for the given studies.
func (b *Backlog) RecordDeleted(to archives.Destination, job string, instances, studies []string, wasRolledBack bool) {
	cause := causeDeleted
	if wasRolledBack {
		cause = causeLostInFailover
	}
	var listed []*item
	var unlisted []string
	for _, id := range instances {
		existing := b.itemsOf(to.Hash, id)
		listed = append(listed, existing...)
		if len(existing) == 0 {
			unlisted = append(unlisted, id)
		}
	}
	b.markLost(listed, cause)
	if len(unlisted) == 0 {
		return
	}
	if len(studies) == 0 {
		studies = []string{""}
	}
	g := b.lostGroup(to, studies[0], cause, 0)
	lost := make([]*item, len(unlisted))
	for i, id := range unlisted {
		lost[i] = b.add(g, id, itemDetails{Job: job})
	}
	b.logLost(lost)
	for _, study := range studies[1:] { // The job does not say which instances belong to which study.
		b.reportUnknownJob(to, study, cause)
	}
}

// RecordUnknownJob lists the loss of a job whose instances Orthanc has never reported. The destination may be zero.
// The entry gets the time of the submission, because Orthanc may have been down for days, and an operator has to
// check the archive from that time on.
func (b *Backlog) RecordUnknownJob(to archives.Destination, submittedAt time.Time) {
	if g := b.ensureGroup(to, holdLost, ""); !submittedAt.IsZero() && submittedAt.Before(g.details.Since) {
		g.details.Since = submittedAt
	}
	b.reportUnknownJob(to, "", causeUnknownJob)
}

// RecordGap lists that unknown images may not have been sent to a destination.
func (b *Backlog) RecordGap(to archives.Destination, cause cause.Cause) {
	b.lostGroup(to, "", cause, 1)
}

// isGap reports whether a group comes from RecordGap. Jobs without a study have only one cause.
func (g *Group) isGap() bool {
	return g.key.Study == "" && g.details.UnknownJobs > 0 && len(g.items) == 0 && !g.details.Cause.Is(cause.UnknownJob)
}

func (b *Backlog) reportUnknownJob(to archives.Destination, study string, cause cause.Cause) {
	if g := b.lostGroup(to, study, cause, 1); g.details.UnknownJobs == 1 {
		b.log.Warn("an upload job did not finish and cannot be resent", "server", cmp.Or(to.Server, Unknown), "study", cmp.Or(study, Unknown),
			"cause", cause.Text, "hint", "run orthanc-oauth unsent to see how to check the archive, and how to acknowledge this entry")
	}
}

// lostGroup returns a saved group of lost instances, after adding some unknown jobs to it.
func (b *Backlog) lostGroup(to archives.Destination, study string, cause cause.Cause, unknownJobs int) *Group {
	g := b.ensureGroup(to, holdLost, study)
	g.details.Cause = cause
	g.details.UnknownJobs += unknownJobs
	b.saveGroup(g)
	return g
}

// markLost reports items whose instances have been deleted.
func (b *Backlog) markLost(items []*item, cause cause.Cause) {
	byGroup := map[*Group][]*item{}
	for _, it := range items {
		if it.group.key.Hold == HoldCancelled {
			b.remove(it) // The user has cancelled the job and deleted the study.
		} else if !it.group.IsLost() {
			byGroup[it.group] = append(byGroup[it.group], it)
		}
	}
	for g, items := range byGroup {
		b.logLost(b.move(items, g.details.To, holdLost, cause))
	}
}

// logLost names the job and some instances, because they are the only trace if the study is unknown.
func (b *Backlog) logLost(items []*item) {
	g := items[0].group
	var ids []string
	for _, it := range items[:min(len(items), maxLoggedInstances)] {
		ids = append(ids, it.instance)
	}
	b.log.Warn("images did not reach the archive and can no longer be resent", "server", g.details.To.Server, "study", cmp.Or(g.key.Study, Unknown),
		"job", cmp.Or(items[0].details.Job, Unknown), "instances", len(items), "instance_ids", strings.Join(ids, ","),
		"cause", g.details.Cause.Text, "hint", "run orthanc-oauth unsent, and send the images again from their source if the archive needs them and they were not withheld on purpose; then run orthanc-oauth unsent acknowledge --study STUDY")
}

// OfferedGroup describes a lost group that an Orthanc offers to the others at its stop. It is stored as JSON.
type OfferedGroup struct {
	storedGroup
	Study     string   `json:"study,omitempty"`
	Instances []string `json:"instances,omitempty"`
}

// OfferLosses describes the lost groups.
func (b *Backlog) OfferLosses() (offered []OfferedGroup) {
	for _, g := range b.groups {
		if g.IsLost() {
			offered = append(offered, OfferedGroup{g.stored(), g.key.Study, g.Instances("")})
		}
	}
	return offered
}

// ForgetOffered removes what another Orthanc has taken.
func (b *Backlog) ForgetOffered(offered []OfferedGroup) {
	for _, o := range offered {
		g := b.ensureGroup(o.To, holdLost, o.Study)
		g.details.UnknownJobs = max(0, g.details.UnknownJobs-o.UnknownJobs)
		for _, id := range o.Instances {
			if it := g.items[id]; it != nil {
				b.forget(it)
			}
		}
		b.removeIfEmpty(g)
	}
}

// TakeOffered adds the lost groups of another process.
func (b *Backlog) TakeOffered(offered []OfferedGroup, hasItsJournal bool) {
	for _, o := range offered {
		g := b.ensureGroup(o.To, holdLost, o.Study)
		if !hasItsJournal { // Otherwise its journal had the same jobs.
			o.UnknownJobs += g.details.UnknownJobs
		}
		o.UnknownJobs = max(o.UnknownJobs, g.details.UnknownJobs)
		g.adopt(o.storedGroup)
		b.saveGroup(g)
		for _, id := range o.Instances {
			b.add(g, id, itemDetails{})
		}
		b.removeIfEmpty(g)
	}
}
