package resend

import (
	"context"
	"errors"
	"slices"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/labels"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// settler enters the results of ended jobs into the backlog.
type settler struct {
	*state
	jobs    *jobs.Table
	uploads *proof.Log
	labels  *labels.Sync
	sender  *sender
	orders  *orders.Queue
}

// settleJobs enters the results of the jobs that have ended into the backlog. A job that cannot be
// settled yet moves to the end of the queue, so that it does not block the others.
func (s *settler) settleJobs(ctx context.Context) error {
	for count := s.jobs.EndedCount(); count > 0 && ctx.Err() == nil; count-- {
		j := s.jobs.FirstEnded()
		settled := false
		err := s.rt.RunRecovering("settle a job", func() (err error) {
			settled, err = s.settleJob(j)
			return err
		})
		s.jobs.DequeueEnded(j, !settled)
		if err != nil {
			return err
		}
	}
	return nil
}

// settleJob enters the result of one job into the backlog. It reports false, and changes nothing,
// if the proxy has yet to report the result of the job's upload.
func (s *settler) settleJob(j *jobs.Job) (settled bool, err error) {
	s.rt.WithLock(func() {
		// Cancelling drops a user's own job. With Forward, every image is meant to arrive, so it is held.
		if isForwarded := orderOf(j) != nil || j.IsResend() && s.servers.Forwards(j.To().Hash); isForwarded && j.End() == jobs.EndCancelled {
			j.CorrectEnd(jobs.EndVanished)
		}
	})
	result := settlement{settler: s, job: j}
	if j.End() != jobs.EndCancelled {
		if complete, err := result.investigate(); err != nil || !complete {
			return false, err
		}
	}
	var failure *upload.JobFailure
	s.rt.WithLock(func() {
		failure = result.apply()
		s.jobs.ReleaseLocked(j)
	})
	if failure != nil {
		s.cfg.JobFailed(*failure)
	}
	return true, nil
}

// settlement enters the result of one job into the backlog. The caller of its methods must hold
// the mutex. The exceptions are investigate, locate, checkUIDs and readDrops, which call Orthanc.
type settlement struct {
	*settler
	job         *jobs.Job
	evidence    proof.Evidence
	failure     schedule.Failure             // It is meaningful only if some instances are undelivered.
	dropRecords map[string]droprecord.Record // It has the studies of an order or a user's job that has failed.

	// These fields are set only if the ids in the uploads do not prove the whole job.
	instances      map[string]*orthanc.Instance // It lacks the instances that were deleted.
	deletedStudies []string
}

// investigate finds the job's uploads, and looks up the instances that they may not have delivered.
// It reports false if the proxy has yet to report the result of an upload.
func (s *settlement) investigate() (complete bool, err error) {
	if !s.job.IsResend() && !s.job.IsRestored() {
		if err := s.labels.ImportLabelsOfJob(s.job.Instances()); err != nil {
			return false, err
		}
	}
	var delivered, hasDuplicates bool
	s.rt.WithLock(func() {
		s.gatherEvidence(nil)
		delivered = !slices.ContainsFunc(s.job.Instances(), func(id string) bool { return !s.evidence.IsDelivered(id) })
		hasDuplicates = s.evidence.HasDuplicates()
		if !delivered && !s.evidence.IsIncomplete() {
			s.jobs.SetFailingLocked(s.job, true)
		}
	})
	if s.evidence.IsIncomplete() {
		return false, nil
	}
	needsLookUp := hasDuplicates || batchOf(s.job) != nil // See checkUIDs and ResendIfOverwritten.
	if delivered && !needsLookUp && s.job.End() == jobs.EndSucceeded {
		return true, nil
	}
	// Listing the images would undo another Orthanc's drop. Those of a cancelled job are only held.
	if !delivered && s.job.End() != jobs.EndVanished {
		s.readMark(orderOf(s.job))
	}
	if err := s.locate(); err != nil {
		return false, err
	}
	uids := make(map[string]string, len(s.instances))
	for id, info := range s.instances {
		uids[id] = info.MainDicomTags.SOPInstanceUID
	}
	s.rt.WithLock(func() { s.gatherEvidence(uids) })
	if s.evidence.IsIncomplete() {
		return false, nil
	}
	if err := s.checkUIDs(); err != nil {
		return false, err
	}
	if !delivered && !s.job.IsResend() {
		if err := s.readDrops(); err != nil {
			return false, err
		}
	}
	s.rt.WithLock(func() { s.evidence.CountDeletedInstances(s.uploads) })
	return true, nil
}

func (s *settlement) gatherEvidence(uids map[string]string) {
	j := s.job
	suspectsOwnHeaders := s.servers.Archive(j.To().Hash).SuspectsOwnHeaders(j.SubmittedAt())
	s.evidence = s.uploads.Gather(*j.Facts(), uids, suspectsOwnHeaders, s.hasJob)
	if s.evidence.RevealsFailure() {
		j.CorrectEnd(jobs.EndFailed)
	}
}

// hasJob reports whether a job that is not yet settled sends an instance to a destination.
func (s *settlement) hasJob(hash, instance string) bool {
	return len(s.jobs.SendingLocked(hash, instance)) > 0
}

// locate finds out which of the job's instances and studies Orthanc still has.
func (s *settlement) locate() (err error) {
	if s.instances, err = s.rt.Client.LocateInstances(s.job.Instances()); err != nil || len(s.instances) == len(s.job.Instances()) {
		return err
	}
	for _, study := range s.job.Studies() {
		if err := s.rt.Client.Get(orthanc.StudyURI(study), nil); errors.Is(err, orthanc.ErrNotFound) {
			s.deletedStudies = append(s.deletedStudies, study)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// apply changes the backlog, and returns the failure to report, if any.
func (s *settlement) apply() *upload.JobFailure {
	j := s.job
	if batchOf(j) != nil {
		defer s.sender.endBatchLocked(batchOf(j), s.backlog.Finish)
	}
	if !j.IsIdentified() {
		return s.applyUnidentified()
	}
	s.accountForUnmatchedUpload()
	if j.End() == jobs.EndCancelled {
		s.applyCancel()
		return nil
	}
	if uploads := s.evidence.Only(); uploads != nil && j.HasRun() {
		j.SetUploads(uploads)
		uploads.Claim()
		if resubmitted := s.jobs.OpenLocked(j.ID()); resubmitted != nil {
			resubmitted.SetUploads(uploads)
		}
	}
	if j.IsCancelled() || s.rt.IsStoppingLocked() && j.IsCancelRequested() {
		s.sender.holdRestOfStudyLocked(j)
	}
	var undelivered []string
	for _, id := range j.Instances() {
		if content := contentOf(j); content != nil && s.evidence.IsDelivered(id) && s.backlog.ResendIfOverwritten(content, id, s.instances[id]) {
			continue
		}
		s.applyProofs(id)
		if !s.evidence.IsDelivered(id) {
			undelivered = append(undelivered, id)
		}
	}
	if own := j.Submission(); own != nil && own.WasRefused() && j.End() == jobs.EndFailed {
		s.applyRefusal(undelivered)
		return nil
	}
	s.failure = s.describeFailure(undelivered)
	switch {
	case j.IsResend():
		s.recordResend(undelivered)
	case orderOf(j) != nil:
		s.settleOrder(undelivered)
	default:
		s.recordUndelivered(undelivered)
	}
	return s.failureReport(len(undelivered))
}
