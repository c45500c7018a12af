package backlog

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// Resend is the Result of a job that has sent instances of the backlog.
type Resend struct {
	Result
	// Batch is nil for the job of an earlier process, which thus matches the instances that are in no batch.
	Batch    *Batch
	Cause    cause.Cause
	RanToEnd bool // The job has ended by itself, so it counts as an attempt.
	// HasURLChanged is true if the upload was not sent for that reason, which the Status shows anyway.
	HasURLChanged bool
}

// RecordResend enters the result of a resend job, after Confirm has removed what it has delivered. Instances that
// were dropped in the meantime do not come back. The caller finishes the batch afterwards.
func (b *Backlog) RecordResend(resend Resend) {
	if batch := resend.Batch; len(resend.Undelivered) == 0 && batch != nil && !batch.isBisecting() {
		b.scheduleOf(batch.group).RecordArrival(time.Now(), &batch.group.retry)
	}
	byHold := map[Hold][]*item{}
	var g *Group
	for _, id := range resend.Undelivered {
		if it := b.findWaiting(resend.To.Hash, id); it != nil {
			g = it.group
			hold := b.recordAttempt(it, resend.Result)
			byHold[hold] = append(byHold[hold], it)
		}
	}
	if g == nil {
		return
	}
	if resend.RanToEnd && !resend.HasURLChanged {
		g.details.Cause = resend.Cause
	}
	b.continueFailedItems(g, resend, byHold)
	for hold, items := range byHold {
		switch hold {
		case holdLost:
			b.markLost(items, causeDeleted)
		case NotHeld:
			b.retryWithNewToken(resend, items)
		default:
			b.hold(items, resend.To, hold, resend.Cause)
		}
	}
}

// recordAttempt records the failure in an item, and returns the state that the item should have.
func (b *Backlog) recordAttempt(it *item, result Result) Hold {
	verdict := result.Judge(it.instance, it.details.NotProcessedAt)
	it.details.Job = result.Job
	it.details.record(verdict)
	b.saveItem(it)
	if result.Instances[it.instance] == nil {
		return holdLost
	}
	return verdict.Hold
}

// continueFailedItems has the group's next attempt scheduled. Items that are sent again in halves are
// removed from byHold.
func (b *Backlog) continueFailedItems(g *Group, resend Resend, byHold map[Hold][]*item) {
	hold := NotHeld
	if len(byHold[NotHeld]) == 0 {
		hold = HoldRefused
	}
	// An item outside the batch has failed again after the batch's own item had gone.
	own := slices.DeleteFunc(slices.Clone(byHold[hold]), func(it *item) bool { return it.sending.batch != resend.Batch })
	split := resend.Failure.Split()
	isHalved := split != schedule.NoSplit && len(own) > 0
	if isHalved {
		delete(byHold, hold)
		if split == schedule.AwaitOtherHalf {
			resend.Batch.awaitOtherHalf(own, hold, resend.Cause)
		} else {
			b.halve(own, split == schedule.Bisect)
		}
	}
	if resend.RanToEnd {
		resend.Failure.IsFinal = !isHalved && hold != NotHeld
		b.scheduleRetry(g, resend.Failure)
	}
}

// retryWithNewToken has items sent again at once if their token was rejected, but only once.
func (b *Backlog) retryWithNewToken(resend Resend, items []*item) {
	wasSuchARetry := resend.Batch != nil && resend.Batch.request == requestImmediate
	if wasSuchARetry || !b.deservesImmediateRetry(resend.Result) {
		return
	}
	for _, it := range items {
		if it.sending.batch == resend.Batch {
			it.sending.finish()
		}
		b.request(it, requestImmediate)
	}
}

// ResendIfOverwritten reports whether an instance has got another file since its batch was sealed, and has it sent
// again then. The job may have sent the old file, so the caller must not Confirm the instance.
func (b *Backlog) ResendIfOverwritten(batch *Batch, instance string, info *orthanc.Instance) bool {
	if info == nil || info.FileUUID == batch.files[instance] {
		return false
	}
	if it := batch.group.items[instance]; it != nil && it.sending.batch == batch {
		reason := requestImmediate
		if it.sending.isManual() {
			reason = requestManual
		}
		it.sending.finish()
		b.request(it, reason)
	}
	return true
}
