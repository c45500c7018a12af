package backlog

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/domain/cause"
)

// RemoveCancelled removes an instance if only a job that a user has cancelled has put it into the backlog, or if that
// job was resending it, which is the result. The results of other jobs stay. Batch is that of Resend.
func (b *Backlog) RemoveCancelled(hash, instance, job string, isResend bool, batch *Batch) (wasResending bool) {
	for _, it := range b.itemsOf(hash, instance) {
		// An item outside the batch has failed again after the batch's own item had gone.
		isInJob := isResend && it.group.key.Hold == NotHeld && it.sending.batch == batch
		if isInJob || it.isOnlyFor(job) {
			b.remove(it)
		}
		wasResending = wasResending || isInJob
	}
	return wasResending
}

// FindStudy returns the study that a resend job is sending, unless none of its instances is wanted any longer. Batch
// is that of Resend.
func (b *Backlog) FindStudy(hash string, instances []string, batch *Batch) (study progress.Study, isWanted bool) {
	for _, id := range instances {
		if it := b.findWaiting(hash, id); it != nil && it.sending.batch == batch {
			return it.group.StudyKey(), true
		}
	}
	return progress.Study{}, false
}

// HoldRest holds the waiting instances of a study after a cancel, except those that are left to their own job.
func (b *Backlog) HoldRest(to archives.Destination, study string, cause cause.Cause, isLeftToJob func(instance string) bool) {
	g := b.groups[Key{to.Hash, NotHeld, study}]
	if g == nil {
		return
	}
	if rest := g.selectItems(func(it *item) bool { return !isLeftToJob(it.instance) }); len(rest) > 0 {
		b.hold(rest, to, HoldCancelled, cause)
	}
}

// HoldImported completes HoldRest with the instances of that group that have been imported since.
func (b *Backlog) HoldImported(refs []LabelRef, cause cause.Cause) {
	var items []*item
	for _, ref := range refs {
		if it := b.find(ref); it != nil {
			items = append(items, it)
		}
	}
	if len(items) > 0 {
		b.move(items, items[0].group.details.To, HoldCancelled, cause)
	}
}

// FindEarlierHolds returns those images of a study that another process has held after a cancel. A file that has
// arrived since then is a new image, even if it replaces a held one.
func (b *Backlog) FindEarlierHolds(study progress.Study, images []string, arrivalOf func(image string) time.Time) (held []string) {
	g := b.groups[Key{study.Destination, HoldCancelled, study.ID}]
	if g == nil {
		return nil
	}
	for _, id := range images {
		if it := g.items[id]; it != nil && it.wantedAt.IsZero() && arrivalOf(id).Before(g.details.Since) {
			held = append(held, id)
		}
	}
	return held
}

// isAlsoCancelled reports whether the instance of a waiting item is held because of a cancel too. That happens if
// one Orthanc lists it while another holds it. Neither entry is removed, but the hold counts.
func (b *Backlog) isAlsoCancelled(it *item) bool {
	return it.group.key.Hold == NotHeld && slices.ContainsFunc(b.byInstance[it.instance], func(other *item) bool {
		return other.group.key.Hold == HoldCancelled && other.group.key.Hash == it.group.key.Hash
	})
}
