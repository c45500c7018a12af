package resend

import (
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/schedule"
)

// updateResentItems records that a resend job has not delivered items of the backlog. Items that
// were dropped in the meantime do not come back.
func (s *settlement) updateResentItems(undelivered []string) {
	j := s.job
	if len(undelivered) == 0 && j.batch != nil && j.kind() == schedule.ResendJob {
		s.archiveLocked(j.To.Hash).schedule.RecordArrival(time.Now(), &j.batch.group.retry)
	}
	byHold := map[Hold][]*item{}
	var g *group
	for _, id := range undelivered {
		if it := s.backlog.findWaiting(j.To.Hash, id); it != nil {
			g = it.group
			hold := s.updateResentItem(it)
			byHold[hold] = append(byHold[hold], it)
		}
	}
	if g == nil {
		return
	}
	urlHasChanged := j.uploads != nil && j.uploads.forbidden // The entry's state already tells of that.
	if j.ranToEnd() && !urlHasChanged {
		g.Cause = s.cause()
	}
	s.continueFailedItems(g, byHold)
	for hold, items := range byHold {
		switch hold {
		case holdLost:
			s.markLostLocked(items, causeDeleted)
		case notHeld:
			if s.deservesImmediateRetry() {
				s.retryAtOnce(items)
			}
		default:
			s.logHeld(s.backlog.move(items, j.To, hold, s.cause())[0].group)
		}
	}
}

// retryAtOnce takes items out of the job's batch, and has them sent again.
func (s *settlement) retryAtOnce(items []*item) {
	for _, it := range items {
		if it.sending.batch == s.job.batch {
			it.sending.finish()
		}
		s.sender.requestLocked(it, requestImmediate)
	}
}

// resendNewFile keeps the item of an instance that was overwritten during the job, and has it sent again.
func (s *settlement) resendNewFile(id string) {
	it := s.backlog.findWaiting(s.job.To.Hash, id)
	if it == nil || it.sending.batch != s.job.batch {
		return
	}
	reason := requestImmediate
	if it.sending.isManual() {
		reason = requestManual
	}
	it.sending.finish()
	s.sender.requestLocked(it, reason)
}

// updateResentItem records the failure in an item, and returns the state that the item should have.
func (s *settlement) updateResentItem(it *item) Hold {
	outcome := s.outcomeOfUndelivered(it.instance)
	hold, _ := s.holdFor(outcome, it.NotProcessedAt)
	it.Job = s.job.id
	it.MayBeStored = it.MayBeStored || outcome.MayBeStored()
	it.NotProcessedAt = s.firstNotProcessedAt(outcome, it.NotProcessedAt)
	s.backlog.saveItem(it)
	if s.instances[it.instance] == nil {
		return holdLost
	}
	return hold
}

// continueFailedItems has the group's next attempt scheduled. Items that are sent again in halves are
// removed from byHold.
func (s *settlement) continueFailedItems(g *group, byHold map[Hold][]*item) {
	hold := notHeld
	if len(byHold[notHeld]) == 0 {
		hold = HoldRefused
	}
	// An item outside the batch has failed again after the batch's own item had gone.
	own := slices.DeleteFunc(slices.Clone(byHold[hold]), func(it *item) bool { return it.sending.batch != s.job.batch })
	isHalved := s.continueInHalves(own, hold)
	if isHalved {
		delete(byHold, hold)
	}
	if s.job.ranToEnd() {
		s.failure.IsFinal = !isHalved && hold != notHeld
		s.recordFailureLocked(g, s.failure)
	}
}
