package backlog

import (
	"cmp"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// MaxBatchSize is the number of instances in one resend job. Orthanc streams small jobs
// faster, and a failure costs less.
const MaxBatchSize = 250

// Batch is the content of one resend job, which belongs to one group. It begins with Open or OpenRequested, is fixed
// by Seal, and ends with Finish, Abandon, Postpone or Reject.
type Batch struct {
	group          *Group
	half           *half // It is nil unless the items are one half of a batch that has failed.
	request        requestKind
	isUrgent       bool
	overridesRules bool
	overridesDrop  bool
	isLeased       bool // The study's lease was acquired for this batch.

	files       map[string]string // It holds the FileUUID that each instance had at the submission.
	mayBeStored bool
	isLarge     bool // It counts in Group.largeBatches.
}

// Group returns the group of the instances.
func (batch *Batch) Group() *Group { return batch.group }

// IsUrgent reports whether an operator has asked for the study by name.
func (batch *Batch) IsUrgent() bool { return batch.isUrgent }

// Load reports whether the job counts as an automatic one, and the value of schedule.Study.NeedsLine.
func (batch *Batch) Load() (isAutomatic, needsLine bool) {
	return batch.request != requestManual, batch.group.retry.NeedsLine()
}

// Kind says why the job is submitted.
func (batch *Batch) Kind() schedule.JobKind {
	if batch.isBisecting() {
		return schedule.HalfJob
	}
	return schedule.ResendJob
}

// MayBeStored reports whether the archive may already have all instances of a sealed batch.
func (batch *Batch) MayBeStored() bool { return batch.mayBeStored }

// Instances returns the instances that are still in the batch, each with the last job that has failed to deliver it.
func (batch *Batch) Instances() map[string]string {
	jobs := map[string]string{}
	for _, it := range batch.items() {
		jobs[it.instance] = it.details.Job
	}
	return jobs
}

// SampleLabel returns a label that has been written for one of the instances.
func (batch *Batch) SampleLabel() (ref LabelRef, found bool) {
	for _, it := range batch.items() {
		if it.details.Labelled {
			return it.labelRef(), true
		}
	}
	return LabelRef{}, false
}

func (batch *Batch) items() []*item {
	return batch.group.selectItems(func(it *item) bool { return it.sending.batch == batch })
}

// openBatch takes the items that were tried longest ago, so that one instance that always
// fails does not keep back the rest of a large study.
func (b *Backlog) openBatch(g *Group, items []*item) *Batch {
	slices.SortFunc(items, compareTurns)
	batch := &Batch{group: g, half: items[0].sending.half, isUrgent: g.isUrgent, overridesRules: g.overridesRules}
	batch.overridesDrop = !slices.ContainsFunc(items, (*item).isKeptByDrop)
	for _, it := range items[:min(len(items), MaxBatchSize)] {
		it.sending.joinBatch(batch)
		batch.request = max(batch.request, it.sending.reason)
	}
	g.batches++
	b.batches[batch] = true
	return batch
}

func compareTurns(a, b *item) int {
	return cmp.Or(a.sentAt.Compare(b.sentAt), cmp.Compare(a.serial, b.serial))
}

// compareTurnsWithin is like compareTurns, but among items that were last tried together, the files above a size
// go last, the smallest first. They still go before items that have been tried since, so no file starves. A
// size of zero limits nothing.
func compareTurnsWithin(bytes int64) func(a, b *item) int {
	if bytes == 0 {
		return compareTurns
	}
	return func(a, b *item) int {
		bySize := cmp.Compare(max(a.content.Bytes, bytes), max(b.content.Bytes, bytes))
		return cmp.Or(a.sentAt.Compare(b.sentAt), bySize, compareTurns(a, b))
	}
}

// Seal decides what the job of a batch sends, and returns those instances. ApplySightings must have told the backlog
// their sizes. If nothing is to be sent, as during a stop, the caller abandons the batch.
func (b *Backlog) Seal(batch *Batch, isStopping bool) (ids []string) {
	b.holdLargeFiles(batch)
	mustWait := isStopping || b.awaitsLargeJob(batch.group) // The sizes may have been unknown until now.
	batch.files = map[string]string{}
	batch.mayBeStored = true
	now := time.Now() // The items of one job count as tried together; see compareTurnsWithin.
	for _, it := range b.trimBatch(batch, mustWait) {
		it.sentAt = now
		ids = append(ids, it.instance)
		batch.files[it.instance] = it.details.File
		batch.mayBeStored = batch.mayBeStored && it.details.MayBeStored
	}
	if len(ids) == 0 {
		return nil
	}
	batch.closeHalf()
	b.takeOwnership(batch.group)
	return ids
}

// trimBatch takes the items out of a batch that cannot be sent now or do not fit, and returns the others.
func (b *Backlog) trimBatch(batch *Batch, mustWait bool) []*item {
	for _, it := range batch.items() {
		if mustWait || b.hooks.HasActiveJob(batch.group.key.Hash, it.instance) {
			it.sending.leaveBatch()
		}
	}
	if batch.isBisecting() {
		return slices.SortedFunc(slices.Values(batch.items()), compareTurns)
	}
	limit := b.nextLimit(batch.group).Min(batch.group.limitAfterCrashes())
	items := slices.SortedFunc(slices.Values(batch.items()), compareTurnsWithin(limit.Bytes))
	chosen, rest := schedule.FillJob(limit, items, func(it *item) schedule.File { return it.content })
	for _, it := range rest {
		it.sending.leaveBatch()
	}
	return chosen
}

// HasShrunk reports whether instances were dropped, held, deleted or delivered since a batch was sealed.
func (b *Backlog) HasShrunk(batch *Batch) bool {
	return len(slices.DeleteFunc(batch.items(), b.isAlsoCancelled)) < len(batch.files)
}

// Finish ends a batch that was tried, and with it the requests for its instances.
func (b *Backlog) Finish(batch *Batch) {
	for _, it := range batch.items() {
		it.sending.finish()
	}
	b.Abandon(batch)
}

// Abandon ends a batch and leaves the requests for its instances open. It does nothing the second time, because
// the settling of a job is repeated after a panic.
func (b *Backlog) Abandon(batch *Batch) {
	if !b.batches[batch] {
		return
	}
	delete(b.batches, batch)
	for _, it := range batch.items() {
		it.sending.leaveBatch()
	}
	batch.group.batches--
	b.endLargeJob(batch)
	if batch.isLeased && batch.group.batches == 0 {
		b.queueDetails(batch.group) // This releases the lease, after the labels are up to date.
	}
}

// Postpone abandons a batch whose study another Orthanc is sending, and opens no other for a moment.
func (b *Backlog) Postpone(batch *Batch) {
	batch.group.blockedUntil = time.Now().Add(orthanc.LeasePollInterval)
	b.Abandon(batch)
}

// Reject finishes a batch whose job Orthanc has not accepted, and schedules the next attempt. It reports whether an
// operator has asked for any of the instances.
func (b *Backlog) Reject(batch *Batch, cause cause.Cause, failure schedule.Failure) (wasManual bool) {
	for _, it := range batch.items() {
		it.sentAt = time.Now()
		wasManual = wasManual || it.sending.isManual()
	}
	if g := batch.group; b.groups[g.key] == g {
		g.details.Cause = cause
		b.scheduleRetry(g, failure)
	}
	b.Finish(batch)
	return wasManual
}
