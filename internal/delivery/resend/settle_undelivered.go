package resend

import (
	"errors"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// recordUndelivered adds the instances that a user's job or an order has not delivered.
func (s *settlement) recordUndelivered(ids []string) {
	var submittedAt time.Time
	if !s.job.IsRestored() {
		submittedAt = s.job.SubmittedAt()
	}
	s.backlog.RecordFailure(s.describeResult(ids), submittedAt, describeOrder(orderOf(s.job)))
	if s.job.End() != jobs.EndVanished { // A user who cancels a job and deletes its study has lost nothing.
		s.recordDeleted(s.deletedOf(ids))
	}
}

// recordResend records what a resend job has left of its instances.
func (s *settlement) recordResend(undelivered []string) {
	j := s.job
	s.backlog.RecordResend(backlog.Resend{
		Result: s.describeResult(undelivered), Batch: contentOf(j), Cause: s.cause(),
		RanToEnd: j.RanToEnd(), HasURLChanged: j.Uploads() != nil && j.Uploads().IsForbidden(),
	})
}

// recordDeleted enters instances as lost that were deleted before their job was settled.
func (s *settlement) recordDeleted(ids []string) {
	studies := s.deletedStudies
	if len(studies) == 0 && len(s.job.Studies()) == 1 {
		studies = s.job.Studies()
	}
	o := orderOf(s.job)
	s.backlog.RecordDeleted(s.job.To(), s.job.ID(), ids, studies, o != nil && o.Request().RolledBack)
}

func (s *settlement) describeResult(undelivered []string) backlog.Result {
	j := s.job
	result := backlog.Result{Job: j.ID(), To: j.To(), Undelivered: undelivered, Instances: s.instances, Failure: s.failure, Judge: s.judge}
	if uploads := j.Uploads(); uploads != nil && uploads.Failure() != nil {
		result.WasTokenRejected = uploads.Failure().TokenRejected
	}
	return result
}

// describeOrder returns nil for nil.
func describeOrder(o *orders.Order) *backlog.Order {
	if o == nil {
		return nil
	}
	request := o.Request()
	return &backlog.Order{
		ArrivedAt: request.ArrivedAt, DueAt: request.DueAt, Seq: request.Seq,
		WasTried: o.Submission().ID() != "", KeepsPlace: o.KeepsPlace(), IsListOnly: request.ListOnly,
	}
}

// judge implements backlog.Result.Judge.
func (s *settlement) judge(id string, notProcessedAt time.Time) backlog.Verdict {
	outcome := s.evidence.OutcomeOfUndelivered(id)
	verdict := backlog.Verdict{MayBeStored: outcome.MayBeStored(), NotProcessedAt: notProcessedAt, MissingHeaders: s.evidence.MissingHeaders(id)}
	verdict.SharesUID = s.evidence.SharesUID(id)
	if outcome == upload.OutcomeNotProcessed && notProcessedAt.IsZero() {
		verdict.NotProcessedAt = s.evidence.LastEndedAt()
	}
	verdict.Hold, verdict.Cause = s.holdFor(outcome, notProcessedAt)
	if s.job.IsResend() || !s.wasDropped(id) {
		return verdict
	}
	if !verdict.Hold.NeedsDecision() {
		verdict.Hold = HoldCancelled
		verdict.Cause = backlog.CauseDropped
	} else {
		verdict.Cause = verdict.Cause.And(backlog.CauseDropped)
	}
	return verdict
}

// readDrops reads the record of each study of the job. The images of an order, and those with a damaged record, can be listed
// as waiting without it, because it is read again before they are sent. A dropped image of a user's job would be sent then.
func (s *settlement) readDrops() (err error) {
	if orderOf(s.job) != nil && s.rt.WithLockValue(s.rt.IsStoppingLocked) {
		return nil // The time that is left is needed to store the holds.
	}
	s.dropRecords = map[string]droprecord.Record{}
	for _, info := range s.instances {
		if _, isRead := s.dropRecords[info.Study]; isRead {
			continue
		}
		s.dropRecords[info.Study], err = s.drops.read(info.Study)
		if err != nil && orderOf(s.job) == nil && !errors.Is(err, droprecord.ErrDamaged) {
			return err
		}
	}
	return nil
}

// wasDropped reports whether the study of an instance is withheld, or a user's job has failed with a dropped instance.
// Forward has a dropped instance only if a new file has overwritten it.
func (s *settlement) wasDropped(id string) bool {
	record := s.dropRecords[s.instances[id].Study]
	server := s.job.To().Server
	isDroppedImage := record.Has(server, id) && !record.IsGivenUp(server, id)
	return record.Withholds(server) || isDroppedImage && orderOf(s.job) == nil
}

// holdFor returns why an instance that the job has not delivered is held, or NotHeld. NotProcessedAt is
// that of the previous verdict.
func (s *settlement) holdFor(outcome upload.Outcome, notProcessedAt time.Time) (hold Hold, cause cause.Cause) {
	switch {
	case s.job.End() == jobs.EndVanished:
		hold = HoldCancelled
	case orderOf(s.job) != nil && orderOf(s.job).IsCancelled():
		return HoldCancelled, causeCancelled
	case s.evidence.MayHaveOwnHeaders():
		return HoldOwnHeaders, s.cause().And(causeOwnHeaders)
	case s.job.End() == jobs.EndPaused:
		hold = HoldPaused
	case s.isRefusal(outcome, notProcessedAt):
		hold = HoldRefused
	}
	return hold, s.cause()
}

// isRefusal reports whether the archive would treat an instance in the same way again.
func (s *settlement) isRefusal(outcome upload.Outcome, notProcessedAt time.Time) bool {
	switch outcome {
	case upload.OutcomeRefused:
		failure := s.evidence.Failure()
		mayFitInParts := failure != nil && failure.TooLarge && len(s.job.Instances()) > 1
		isHalvedNext := orderOf(s.job) != nil && s.failure.Split() != schedule.NoSplit
		return !mayFitInParts && !isHalvedNext
	case upload.OutcomeOmitted: // An omitted instance gets one more try.
		return s.job.IsResend()
	case upload.OutcomeNotProcessed: // The archive was at fault, unless it has stored other images since.
		return !notProcessedAt.IsZero() && s.evidence.HadStoredAfter(notProcessedAt)
	default:
		return false
	}
}
