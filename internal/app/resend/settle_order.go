package resend

import (
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/schedule"
	"orthanc-oauth/internal/app/resend/upload"
)

// settleOrder enters the images that the job of an order has not delivered into the backlog.
func (s *settlement) settleOrder(undelivered []string) {
	j, o := s.job, s.job.order
	if len(undelivered) == 0 {
		s.orders.end(o)
		return
	}
	if wasStopped := s.stopping && (j.end == endInterrupted || j.end == endFailed); wasStopped {
		// The caller repeats the order after the restart, but cannot find a deleted image again.
		s.recordDeleted(s.deletedOf(undelivered))
		s.orders.putBack(o, 0)
		return
	}
	s.listOrder(undelivered)
	failure := s.evidence.failure()
	if failure != nil && failure.TimedOut { // Each further part of the study would block a job worker again.
		s.orders.listStudy(o.studyKey(), failure.Cause)
	}
	hasWhollyFailed := j.end == endFailed && len(undelivered) == len(j.Instances)
	if hasWhollyFailed && failure != nil && !slices.ContainsFunc(undelivered, s.isSingledOut) {
		s.archiveLocked(j.To.Hash).schedule.RecordFailedJob(time.Now(), s.describeFailureLocked(j.To.Hash, &o.submission, failure))
	}
}

// listOrder enters images of an order into the backlog, and ends the order.
func (s *settlement) listOrder(images []string) {
	o := s.job.order
	if !o.isDropped {
		s.recordUndelivered(images)
		o.hasListed = true
	}
	s.orders.end(o)
}

// scheduleOrderGroup describes the waiting group that the images of an order are about to enter. During an
// outage, a new group keeps the order's place in the queue.
func (s *settlement) scheduleOrderGroup(g *group, cause string) {
	o, now := s.job.order, time.Now()
	archive := &s.archiveLocked(g.hash).schedule
	isNew, wasTried := len(g.items) == 0, o.id != ""
	if !isNew && !wasTried {
		return // The images share the schedule of the rest of their study.
	}
	g.Cause = cause
	// An order can be listed just after the archive has come back.
	isOutage := archive.IsDown() || !wasTried && o.isListedForOutage
	if !isOutage {
		g.Queued = nil
	} else if isNew && s.servers.forwards[g.hash] && !o.ListOnly {
		g.Queued = &queuePlace{ArrivedAt: o.ArrivedAt, Seq: o.Seq}
		g.Since = o.DueAt
	}
	if g.Queued != nil && !wasTried {
		g.NextAttemptAt = now
		return
	}
	failure := s.describeFailureLocked(g.hash, &o.submission, s.evidence.failure())
	failure.IsForwarded = true
	failure.IsFirst = true
	g.NextAttemptAt = now.Add(archive.DelayAfter(failure))
	if g.Queued != nil { // The next probe must take another study.
		g.Attempts++
		g.AttemptedAt = now
	}
}

// describeFailureLocked describes a failed job to the schedule. Own is nil if the job belonged to an earlier
// process, and result if it made no upload.
func (s *state) describeFailureLocked(hash string, own *submission, result *upload.Result) schedule.Failure {
	failure := schedule.Failure{IsForwarded: s.servers.forwards[hash]}
	if own != nil {
		failure.Turn = own.turn
		failure.StartedAt = own.createdAt
	}
	if result != nil {
		failure.IsAmbiguous = !result.Unavailable
		failure.TimedOut = result.TimedOut
	}
	return failure
}

// deletedOf returns those of the instances that Orthanc no longer has.
func (s *settlement) deletedOf(ids []string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return s.instances[id] != nil })
}

// isSingledOut reports whether the archive has responded that an image, and not the archive, is at fault.
func (s *settlement) isSingledOut(id string) bool {
	outcome := s.outcomeOfUndelivered(id)
	return outcome == upload.OutcomeRefused || outcome == upload.OutcomeOmitted
}
