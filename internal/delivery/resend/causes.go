package resend

import (
	"cmp"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// These are the causes that do not come from the proxy.
var (
	causeUnreadable = cause.Text("the job failed because Orthanc could not read the archive's response")
	causeStopped    = cause.Text("Orthanc stopped before the job had finished")
	causePaused     = cause.Text("the job was paused when Orthanc stopped")
	causeVanished   = cause.Text("the job ended without a result, probably because it was cancelled")
	causeCancelled  = cause.Text("a job that was sending this study was cancelled")
	causeOwnHeaders = cause.Text("the job may have had its own HttpHeaders, which a resend would omit")
	causeSkipped    = cause.Text("Orthanc reported success, but the archive has not confirmed these images; Orthanc skips images when a job is resubmitted or resumed")

	causeRestarted = cause.Text("Orthanc has restarted, so studies with large files are sent one at a time")

	causeForwardTurnedOff = cause.Cause{Kind: cause.ForwardOff, Text: "the images were still queued when Forward was turned off, or the server got another Url or name"}
)

// CauseSharedUID is the cause of a duplicate that may be another image.
var CauseSharedUID = cause.Text("Orthanc has or had other images with the same SOP Instance UIDs, so the archive may have the study under another patient")

// cause says why the job has not delivered all of its instances.
func (s *settlement) cause() cause.Cause {
	o := orderOf(s.job)
	switch failure := s.evidence.Failure(); {
	case o != nil && !o.Cause().IsZero():
		return o.Cause()
	case o != nil && o.Request().ListOnly:
		return cmp.Or(o.Request().Cause, upload.CauseUnconfirmed)
	case s.job.End() == jobs.EndVanished:
		return causeVanished
	case s.job.End() == jobs.EndPaused:
		return causePaused
	case s.job.End() == jobs.EndInterrupted:
		return causeStopped
	case s.evidence.HasSharedUIDs() && failure != nil:
		return failure.Cause.And(CauseSharedUID)
	case s.evidence.HasSharedUIDs():
		return CauseSharedUID
	case failure != nil:
		return failure.Cause
	case s.job.End() == jobs.EndSucceeded:
		return causeSkipped
	case s.evidence.IsMatched():
		return causeUnreadable
	case s.rt.IsStoppingLocked():
		return causeStopped
	}
	return upload.CauseNoUpload
}
