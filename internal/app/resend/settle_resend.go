package resend

import (
	"time"

	"orthanc-oauth/internal/app/resend/upload"
)

// updateResentItems records that a resend job has not delivered items of the backlog. Items that
// were dropped in the meantime do not come back.
func (s *settlement) updateResentItems(undelivered []string) {
	j := s.job
	byHold := map[Hold][]*item{}
	var g *group
	for _, id := range undelivered {
		if it := s.backlog.find(labelRef{groupKey{hash: j.To.Hash}.label(), id}); it != nil {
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
		for _, it := range items {
			s.progress.countFailed(it)
		}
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
	if j.Cancelled {
		s.holdRestOfStudy(g)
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
	it := s.backlog.find(labelRef{groupKey{hash: s.job.To.Hash}.label(), id})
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

// continueFailedItems sends the items again in halves and removes them from byHold, or else schedules
// the group's next attempt.
func (s *settlement) continueFailedItems(g *group, byHold map[Hold][]*item) {
	hold := notHeld
	if len(byHold[notHeld]) == 0 {
		hold = HoldRefused
	}
	if s.continueInHalves(byHold[hold], hold) {
		delete(byHold, hold)
		return
	}
	// The failure of the whole batch has already counted as an attempt.
	isCounted := s.job.batch != nil && s.job.batch.half != nil && s.job.batch.half.other != nil
	if s.job.ranToEnd() && !isCounted {
		s.sender.scheduleRetryLocked(g, s.job.submission(), len(byHold[notHeld]) > 0, s.evidence.failure())
	}
}

// scheduleRetryLocked sets the next attempt of a group after its resend job has failed, and tells the
// archive's schedule unless the study itself is at fault. StillWaiting is false if all of the job's
// instances have become held or lost. For own and result, see describeFailureLocked.
func (s *sender) scheduleRetryLocked(g *group, own *submission, stillWaiting bool, result *upload.Result) {
	now, archive := time.Now(), &s.archiveLocked(g.hash).schedule
	failure := s.describeFailureLocked(g.hash, own, result)
	failure.IsFirst = g.isUntried()
	failure.PreviousAt = g.AttemptedAt
	failure.PreviousDelay = g.NextAttemptAt.Sub(g.AttemptedAt)
	g.Attempts++
	if stillWaiting {
		g.AttemptedAt = now
		g.NextAttemptAt = now.Add(archive.DelayAfter(failure))
	}
	if !archive.IsDown() {
		g.Queued = nil
	}
	s.backlog.saveGroup(g)
	if stillWaiting && !archive.BlamesStudy(failure) {
		archive.RecordFailedJob(now, failure)
	}
}
