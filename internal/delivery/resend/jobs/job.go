package jobs

import (
	"container/list"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/proof"
)

// End says how a job has ended.
type End int

// The values of End.
const (
	NotEnded End = iota
	EndSucceeded
	EndFailed
	EndCancelled   // A user has cancelled the job.
	EndVanished    // The job is gone without a result, so it was probably cancelled.
	EndPaused      // Orthanc stopped while the job was paused.
	EndInterrupted // Orthanc stopped while the job was queued or running.
)

// jobDetails is the description of an open job that is stored in the journal.
type jobDetails struct {
	// To is zero as long as the DICOMweb plugin does not report the content of the job.
	To          archives.Destination `json:"to,omitzero"`
	Instances   []string             `json:"instances,omitempty"`
	Studies     []string             `json:"studies,omitempty"` // Only those that the job names as a whole.
	SubmittedAt time.Time            `json:"submitted_at"`
	Resend      bool                 `json:"resend,omitempty"` // The engine has submitted the job for items of the backlog.

	Started         bool      `json:"started,omitempty"`
	Paused          bool      `json:"paused,omitempty"`
	CancelRequested bool      `json:"cancel_requested,omitempty"`
	Cancelled       bool      `json:"cancelled,omitempty"`
	MissingSince    time.Time `json:"missing_since,omitzero"`
}

// Job is a STOW job that sends, or may send, to one of the configured servers.
type Job struct {
	details  jobDetails
	id       string
	own      *Submission    // It is nil unless this process has submitted the job.
	work     any            // It is what own was submitted for. This package never looks into it.
	uploads  *proof.Uploads // It is nil until the job has ended and its uploads are known without doubt.
	restored bool           // The job belonged to an earlier process.

	position          *list.Element // in Table.queue
	pausedAt          time.Time     // The job was last found to be paused then, if ever.
	cancelRequestedAt time.Time
	cancelAccepted    bool // The job has stopped taking steps since the request.
	hasHeldRest       bool // The cancel has held the rest of the study.
	cancelledByStop   bool
	// proofs holds what other jobs have delivered since this one was submitted.
	proofs map[proof.Arrival]bool

	end     End
	endedAt time.Time
}

// NewUnsent returns a failed job that stands for an order whose images are listed without one. No table has it.
func NewUnsent(own *Submission, order any, to archives.Destination, study string, instances []string) *Job {
	details := jobDetails{To: to, Instances: instances, Studies: []string{study}, SubmittedAt: time.Now()}
	return &Job{id: "none", details: details, own: own, work: order, end: EndFailed}
}

// End says how the job has ended.
func (j *Job) End() End { return j.end }

// HasStarted reports whether the job was running when it was last read.
func (j *Job) HasStarted() bool { return j.details.Started }

// ID returns Orthanc's id.
func (j *Job) ID() string { return j.id }

// Instances returns Orthanc's ids of the instances. The caller must not change them.
func (j *Job) Instances() []string { return j.details.Instances }

// IsCancelCertain reports whether a user's request to cancel the job, which may be nil, is to be acted on before the
// job has ended. A stop leaves no time to find out whether Orthanc has accepted the request.
func (j *Job) IsCancelCertain(isStopping bool) bool {
	return j.IsBeingCancelled() && (j.cancelAccepted || isStopping)
}

// IsCancelled reports whether Orthanc has confirmed the cancel.
func (j *Job) IsCancelled() bool { return j.details.Cancelled }

// IsCancelRequested reports whether there is a request to cancel the job that Orthanc has not denied.
func (j *Job) IsCancelRequested() bool { return j.details.CancelRequested }

// IsPaused reports whether the job was paused when it was last read.
func (j *Job) IsPaused() bool { return j.details.Paused }

// MayBeOf reports whether Orthanc may have made the job of a submission that has no job yet.
func (j *Job) MayBeOf(own *Submission) bool {
	// Orthanc's times have microseconds. An unidentified job has an empty hash, which matches any submission.
	return own.IsFor(j.details.To.Hash) && !j.details.SubmittedAt.Before(own.createdAt.Truncate(time.Microsecond))
}

// IsResend reports whether an engine has submitted the job for items of the backlog.
func (j *Job) IsResend() bool { return j.details.Resend }

// IsRestored reports whether the job belonged to an earlier process.
func (j *Job) IsRestored() bool { return j.restored }

// Studies returns the studies that the job names as a whole. The caller must not change them.
func (j *Job) Studies() []string { return j.details.Studies }

// SubmittedAt returns when the job was first submitted.
func (j *Job) SubmittedAt() time.Time { return j.details.SubmittedAt }

// To returns the destination, which is zero unless the job is identified.
func (j *Job) To() archives.Destination { return j.details.To }

// Uploads returns nil until the job has ended and its uploads are known.
func (j *Job) Uploads() *proof.Uploads { return j.uploads }

// Work returns the batch or the order for which this process has submitted the job, or nil.
func (j *Job) Work() any { return j.work }

// IsIdentified reports whether Orthanc has reported the server and the instances.
func (j *Job) IsIdentified() bool { return j.details.To.Hash != "" }

// IsOwn reports whether an engine has submitted the job, now or before a restart.
func (j *Job) IsOwn() bool { return j.details.Resend || j.isForOrder() }

// IsBeingCancelled reports whether a user has asked to cancel a job, which may be nil.
func (j *Job) IsBeingCancelled() bool {
	return j != nil && (j.details.CancelRequested || j.details.Cancelled)
}

// RanToEnd reports whether the job has ended by itself, just after its last upload.
func (j *Job) RanToEnd() bool { return j.end == EndSucceeded || j.end == EndFailed }

// HasRun reports whether the job may have made an upload.
func (j *Job) HasRun() bool { return j.RanToEnd() || j.details.Started || j.details.Paused }

// AddProof notes what another job has delivered since this one was submitted.
func (j *Job) AddProof(p proof.Arrival) {
	if j.proofs == nil {
		j.proofs = map[proof.Arrival]bool{}
	}
	j.proofs[p] = true
}

// endAtStop returns how to treat a job that was open when Orthanc stopped or crashed.
func (j *Job) endAtStop() End {
	switch missing := !j.details.MissingSince.IsZero(); {
	case j.details.Cancelled, j.details.CancelRequested && missing:
		return EndCancelled
	case j.details.CancelRequested, missing && !j.details.Started:
		return EndVanished
	case j.details.Paused:
		return EndPaused
	}
	return EndInterrupted
}

// Facts describes the job to package proof.
func (j *Job) Facts() *proof.Job {
	facts := &proof.Job{
		ID: j.id, To: j.details.To, Instances: j.details.Instances, SubmittedAt: j.details.SubmittedAt, EndedAt: j.endedAt,
		Succeeded: j.end == EndSucceeded, Failed: j.end == EndFailed,
		MayHaveFailed: j.end == EndVanished && !j.details.Paused && !j.IsBeingCancelled(),
		Started:       j.details.Started, Paused: j.details.Paused, PausedAt: j.pausedAt,
		Restored: j.restored, IsOwn: j.IsOwn(), HasRun: j.HasRun(), Uploads: j.uploads, Proofs: j.proofs,
	}
	if own := j.Submission(); own != nil {
		facts.IsSubmitted = true
		facts.Marked = own.uploads
	}
	return facts
}

// Submission returns nil unless this process has submitted the job.
func (j *Job) Submission() *Submission { return j.own }

func (j *Job) isForOrder() bool { return j.own != nil && !j.details.Resend }

// CorrectEnd changes how a job that is being settled counts as having ended.
func (j *Job) CorrectEnd(end End) { j.end = end }

// SetUploads notes which uploads the job has made.
func (j *Job) SetUploads(uploads *proof.Uploads) { j.uploads = uploads }

// MarkRestHeld notes that the job's cancel holds the rest of its study, and reports whether that is new.
func (j *Job) MarkRestHeld() (isNew bool) {
	isNew = !j.hasHeldRest
	j.hasHeldRest = true
	return isNew
}
