package jobs

import (
	"crypto/rand"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/schedule"
)

// Submission is a job that the engine submits itself, for a batch or for an order.
type Submission struct {
	id        string // The value of upload.BatchHeader, which begins with the hash of the destination.
	study     string
	createdAt time.Time
	turn      schedule.Turn  // It is zero for a job that was requested.
	job       *Job           // It is nil until Orthanc has accepted the job.
	uploads   *proof.Uploads // It is nil until the job has begun its upload.

	wasRefused bool // See upload.Policy.Withheld.
}

// NewSubmission returns a submission with a new id.
func NewSubmission(hash, study string, turn schedule.Turn) Submission {
	return Submission{id: hash + "-" + rand.Text(), study: study, createdAt: time.Now(), turn: turn}
}

// CreatedAt returns when the engine decided on the job.
func (s *Submission) CreatedAt() time.Time { return s.createdAt }

// ID returns the value of upload.BatchHeader.
func (s *Submission) ID() string { return s.id }

// Job returns nil until Orthanc has accepted the job.
func (s *Submission) Job() *Job { return s.job }

// Turn returns zero for a job that was requested.
func (s *Submission) Turn() schedule.Turn { return s.turn }

// Uploads returns nil until the job has begun its upload.
func (s *Submission) Uploads() *proof.Uploads { return s.uploads }

// WasRefused reports whether an upload of the job was withheld.
func (s *Submission) WasRefused() bool { return s.wasRefused }

// IsFor reports whether the job sends to a destination.
func (s *Submission) IsFor(hash string) bool { return strings.HasPrefix(s.id, hash) }

// IsOf reports whether the job sends a study.
func (s *Submission) IsOf(key progress.Study) bool {
	return s.study == key.ID && s.IsFor(key.Destination)
}

// IsPaused reports whether a user has paused the job.
func (s *Submission) IsPaused() bool { return s.job != nil && s.job.details.Paused }

// NoteUpload links the submission to the uploads that carry its id.
func (s *Submission) NoteUpload(uploads *proof.Uploads, isWithheld bool) {
	s.uploads = uploads
	s.wasRefused = s.wasRefused || isWithheld
	uploads.Claim()
}
