package resend

import (
	"slices"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
)

// This file describes a failed job: to package schedule, which decides what follows, and for the failure log.

// describeFailure describes a job that has not delivered some of its instances.
func (s *settlement) describeFailure(undelivered []string) schedule.Failure {
	j := s.job
	failure := schedule.Failure{
		Kind:        kindOf(j),
		StartedAt:   j.SubmittedAt(),
		Size:        schedule.Size{Images: len(j.Instances())},
		IsPartial:   len(undelivered) < len(j.Instances()),
		IsRefused:   !slices.ContainsFunc(undelivered, func(id string) bool { return !s.isSingledOut(id) }),
		HasNoUpload: true,
	}
	for _, info := range s.instances {
		failure.Size.Bytes += info.FileSize
	}
	if own := j.Submission(); own != nil {
		failure.Turn = own.Turn()
		failure.StartedAt = own.CreatedAt()
	}
	canSplit := j.Submission() != nil && j.End() == jobs.EndFailed && !s.rt.IsStoppingLocked()
	// A job makes no upload if Orthanc cannot read its first file.
	failure.IsDivisible = canSplit && s.evidence.CandidateCount() == 0
	if uploads := s.evidence.FailedUploads(); uploads != nil {
		result := uploads.Failure()
		failure.HasNoUpload = false
		failure.Duration = uploads.FailureTiming().Duration
		failure.WasSending = uploads.FailureTiming().WasSending
		failure.BytesSent = result.BytesSent
		failure.TimedOut = result.TimedOut
		failure.IsAmbiguous = !result.Unavailable
		failure.IsAnySizeHit = result.HitsAnySize()
		failure.IsTooLarge = canSplit && result.TooLarge
		failure.IsDivisible = canSplit && result.Divisible
	}
	return failure
}

// isSingledOut reports whether the archive has responded that an image, and not the archive, is at fault.
func (s *settlement) isSingledOut(id string) bool {
	outcome := s.evidence.OutcomeOfUndelivered(id)
	return outcome == upload.OutcomeRefused || outcome == upload.OutcomeOmitted
}

// failureReport describes the job for the failure log. It returns nil if nothing has failed. It also
// returns nil if the job's failed upload is already in that log but cannot be identified. That happens if two
// jobs were sending to the same server at once, or to any servers before version 1.18 of the DICOMweb plugin.
func (s *settlement) failureReport(undelivered int) *upload.JobFailure {
	j, candidates := s.job, s.evidence.CandidateCount()
	report := &upload.JobFailure{Job: j.ID(), Server: j.To().Server, Study: s.onlyStudy()}
	switch failed := s.evidence.Failure() != nil; {
	case !j.RanToEnd():
		return nil
	case failed && candidates == 1 && (s.evidence.IsMatched() || j.End() == jobs.EndFailed):
		if report.Requests = s.evidence.FailedRequests(); len(report.Requests) == 0 {
			return nil
		}
	case failed, s.rt.IsStoppingLocked():
		return nil
	case j.End() == jobs.EndSucceeded:
		if undelivered == 0 {
			return nil
		}
		report.CauseKind = upload.KindUnconfirmed
		report.Cause = s.cause().Text
		report.Remedy = hint.Do("run {command} to see the images", hint.Command{"unsent"})
		if !s.evidence.HasSharedUIDs() {
			report.Advice += ", and resend them instead of resubmitting Orthanc's job"
		}
	case candidates > 0 && (s.evidence.IsMatched() || !j.IsIdentified()):
		report.CauseKind = upload.KindUnreadableResponse
		report.Cause = causeUnreadable.Text
		report.Advice = "the archive may have stored the images; ask its operator to make it respond to uploads with one uncompressed application/dicom+json object"
	default:
		report.CauseKind = upload.KindNoUpload
		report.Cause = upload.CauseNoUpload.Text
		report.Advice = "see the job's error in Orthanc's log"
	}
	return report
}

// onlyStudy returns the study to which the job's instances belong. It returns "" if there are
// several, or if Orthanc no longer has any of the instances.
func (s *settlement) onlyStudy() (study string) {
	for _, info := range s.instances {
		if study != "" && study != info.Study {
			return ""
		}
		study = info.Study
	}
	return study
}
