package proof

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
)

// Job describes a job, as far as that decides which uploads are its own and what they prove.
type Job struct {
	ID        string
	To        archives.Destination // It is zero if Orthanc has not reported the content of the job.
	Instances []string

	SubmittedAt, EndedAt time.Time
	PausedAt             time.Time // The job was last found to be paused then, if ever.

	Succeeded, Failed bool
	MayHaveFailed     bool // The job has vanished, and was neither paused nor cancelled.
	Started, Paused   bool
	Restored          bool // The job belonged to an earlier process.
	IsOwn             bool // An engine has submitted the job, now or before a restart.
	IsSubmitted       bool // This process has submitted the job.
	HasRun            bool // The job may have made an upload.

	Marked  *Uploads         // These uploads had the job's upload.BatchHeader.
	Uploads *Uploads         // These were matched to the job when it last ended.
	Proofs  map[Arrival]bool // Other jobs have delivered these since this one was submitted.
}

func (j *Job) isIdentified() bool { return j.To.Hash != "" }

func (j *Job) ranToEnd() bool { return j.Succeeded || j.Failed }

// wasOpenAt reports whether a job that has ended was open at some time.
func (j *Job) wasOpenAt(at time.Time) bool {
	return !at.Before(j.SubmittedAt) && !at.After(j.EndedAt)
}

// MayHaveMade reports whether uploads may belong to the job. If Orthanc does not report the content
// of the job, any upload may.
func (j *Job) MayHaveMade(uploads *Uploads) bool {
	switch {
	case j.IsSubmitted:
		return uploads == j.Marked
	case uploads.claimed:
		return uploads == j.Uploads
	case !j.isIdentified():
		return true
	}
	mayBeginWithInstance := uploads.first.Uncertain || slices.Contains(j.Instances, uploads.first.ID)
	return uploads.to.Server == j.To.Server && !uploads.beganAt.Before(j.SubmittedAt) && mayBeginWithInstance
}

func (j *Job) instanceSet() map[string]bool {
	set := make(map[string]bool, len(j.Instances))
	for _, id := range j.Instances {
		set[id] = true
	}
	return set
}
