package resend

import (
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/domain/upload"
)

// applyUnidentified deals with a job whose server and instances Orthanc has never reported.
func (s *settlement) applyUnidentified() *upload.JobFailure {
	j, candidates := s.job, s.evidence.CandidateCount()
	vanishedBeforeCrash := j.IsRestored() && j.Facts().MayHaveFailed // The uploads of that process are unknown.
	if j.End() == jobs.EndInterrupted || j.End() == jobs.EndPaused || vanishedBeforeCrash {
		if s.rt.CapabilitiesLocked().TracksFailedJobs {
			s.backlog.RecordUnknownJob(archives.Destination{}, j.SubmittedAt())
		}
		return nil
	}
	if uploads := s.guessEarlierFailure(); uploads != nil {
		s.backlog.RecordUnknownJob(uploads.To(), j.SubmittedAt())
		return nil // The upload is in the failure log, where no job id is better than a wrong one.
	}
	if candidates == 0 {
		return nil // The job has probably sent to a server without OAuth.
	}
	if j.End() == jobs.EndFailed && s.evidence.Failure() == nil && s.jobs.HasSimultaneousJobLocked(j) {
		return nil // The successful uploads may all belong to other jobs.
	}
	uploads := s.evidence.Guess()
	j.SetUploads(uploads)
	if uploads.Failure() != nil && s.rt.CapabilitiesLocked().TracksFailedJobs {
		s.backlog.RecordUnknownJob(uploads.To(), j.SubmittedAt())
	}
	failure := s.failureReport(0)
	if failure != nil {
		failure.Server = uploads.To().Server
	}
	return failure
}

// guessEarlierFailure returns a failed upload for a job that has left Orthanc's history before it could be read, or
// nil. The end of such a job is noticed late, so it cannot be compared with the ends of the uploads. Each failed upload
// counts for only one job, so the jobs of a server without OAuth add nothing while all other jobs are known.
func (s *settlement) guessEarlierFailure() *proof.Uploads {
	facts := s.job.Facts()
	mayHaveFailed := facts.Failed || facts.MayHaveFailed
	if !mayHaveFailed || s.evidence.Failure() != nil || !s.rt.CapabilitiesLocked().TracksFailedJobs {
		return nil
	}
	return s.uploads.GuessFailure(facts, s.hasJob)
}

// accountForUnmatchedUpload keeps the failed upload of an identified job from counting for an unidentified one. The
// job claims no upload if it was cancelled, or if another job has sent the same images at the same time.
func (s *settlement) accountForUnmatchedUpload() {
	if s.job.End() != jobs.EndSucceeded && s.evidence.Only() == nil {
		s.uploads.GuessFailure(s.job.Facts(), s.hasJob)
	}
}
