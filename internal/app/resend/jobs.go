package resend

import (
	"container/list"
	"slices"
	"time"
)

// jobEnd says how a job has ended.
type jobEnd int

const (
	notEnded jobEnd = iota
	endSucceeded
	endFailed
	endCancelled   // A user has cancelled the job.
	endVanished    // The job is gone without a result, so it was probably cancelled.
	endPaused      // Orthanc stopped while the job was paused.
	endInterrupted // Orthanc stopped while the job was queued or running.
)

// jobDetails is the description of an open job that is stored in the journal.
type jobDetails struct {
	// To is zero as long as the DICOMweb plugin does not report the content of the job.
	To          destination `json:"to,omitzero"`
	Instances   []string    `json:"instances,omitempty"`
	Studies     []string    `json:"studies,omitempty"` // Only those that the job names as a whole.
	SubmittedAt time.Time   `json:"submitted_at"`
	Resend      bool        `json:"resend,omitempty"` // The engine has submitted the job for items of the backlog.

	Started         bool      `json:"started,omitempty"`
	Paused          bool      `json:"paused,omitempty"`
	CancelRequested bool      `json:"cancel_requested,omitempty"`
	Cancelled       bool      `json:"cancelled,omitempty"`
	MissingSince    time.Time `json:"missing_since,omitzero"`
}

// job is a STOW job that sends, or may send, to one of the configured servers.
type job struct {
	jobDetails
	id       string
	batch    *batch      // It is nil unless this process has submitted the job.
	uploads  *jobUploads // It is nil until the job has ended and its uploads are known without doubt.
	restored bool        // The job belonged to an earlier process.

	position          *list.Element // in Engine.jobQueue
	cancelRequestedAt time.Time
	cancelledByStop   bool
	// confirmed holds the instances that other jobs have delivered since this one was submitted.
	confirmed map[string]bool

	end     jobEnd
	endedAt time.Time
}

func (j *job) isIdentified() bool { return j.To.Hash != "" }

// ranToEnd reports whether the job has ended by itself, just after its last upload.
func (j *job) ranToEnd() bool { return j.end == endSucceeded || j.end == endFailed }

// endAtStop returns how to treat a job that was open when Orthanc stopped or crashed.
func (j *job) endAtStop() jobEnd {
	switch missing := !j.MissingSince.IsZero(); {
	case j.Cancelled, j.CancelRequested && missing:
		return endCancelled
	case j.CancelRequested, missing && !j.Started:
		return endVanished
	case j.Paused:
		return endPaused
	}
	return endInterrupted
}

// delivery names one instance on its way to one destination.
type delivery struct{ hash, instance string }

// maxRecentJobs bounds the ended jobs that are remembered. Orthanc remembers ten by default.
const maxRecentJobs = 500

// registerJobLocked starts to follow a job.
func (e *Engine) registerJobLocked(j *job) {
	e.jobs[j.id] = j
	j.position = e.jobQueue.PushBack(j)
	e.indexDeliveriesLocked(j)
	e.saveJobLocked(j)
}

func (e *Engine) indexDeliveriesLocked(j *job) {
	for _, instance := range j.Instances {
		key := delivery{j.To.Hash, instance}
		e.deliveries[key] = append(e.deliveries[key], j)
	}
}

// identifyJobLocked sets the destination and the instances of an open job.
func (e *Engine) identifyJobLocked(j *job, to destination, instances, studies []string) {
	seen := make(map[string]bool, len(instances))
	j.To, j.Studies = to, studies
	j.Instances = slices.DeleteFunc(instances, func(id string) bool {
		repeated := seen[id] // A job can name an instance and also its study.
		seen[id] = true
		return repeated
	})
	e.indexDeliveriesLocked(j)
	e.saveJobLocked(j)
}

// saveJobLocked stores a job in the journal, unless its content will never be known.
func (e *Engine) saveJobLocked(j *job) {
	if j.isIdentified() || e.caps.TracksFailedJobs {
		e.journal.put(recordKey(jobRecord, j.id), j.jobDetails)
	}
}

// endJobLocked hands a job over to the worker, which settles it.
func (e *Engine) endJobLocked(j *job, end jobEnd, at time.Time) {
	e.unregisterJobLocked(j)
	j.end, j.endedAt = end, at
	if end == endCancelled { // The worker may be busy, and a crash must not undo the cancel.
		j.Cancelled = true
		e.saveJobLocked(j)
	}
	e.endedJobs = append(e.endedJobs, j)
	if e.recentJobs[j.id] == nil {
		e.recentOrder = append(e.recentOrder, j.id)
	}
	e.recentJobs[j.id] = j
	// During the stop, a forgotten job that the engine has cancelled would look like a user's cancel.
	if len(e.recentOrder) > maxRecentJobs && !e.stopping {
		if oldest := e.recentJobs[e.recentOrder[0]]; oldest.uploads != nil {
			delete(e.uploads, oldest.uploads.boundary)
		}
		delete(e.recentJobs, e.recentOrder[0])
		e.recentOrder = e.recentOrder[1:]
	}
	notify(e.wakeWorker)
}

func (e *Engine) unregisterJobLocked(j *job) {
	if e.sweepPosition == j.position {
		e.sweepPosition = j.position.Next()
	}
	e.jobQueue.Remove(j.position)
	delete(e.jobs, j.id)
}

// releaseJobLocked removes the traces of a job whose result is in the backlog.
func (e *Engine) releaseJobLocked(j *job) {
	for _, instance := range j.Instances {
		key := delivery{j.To.Hash, instance}
		if e.deliveries[key] = slices.DeleteFunc(e.deliveries[key], func(other *job) bool { return other == j }); len(e.deliveries[key]) == 0 {
			delete(e.deliveries, key)
		}
	}
	if e.jobs[j.id] == nil { // Otherwise the job has been resubmitted.
		e.journal.remove(recordKey(jobRecord, j.id))
	}
	if j.end == endSucceeded {
		if j.uploads != nil { // Orthanc cannot resubmit the job, so nothing of it is needed again.
			delete(e.uploads, j.uploads.boundary)
		}
		j.Instances, j.Studies, j.confirmed, j.uploads, j.batch = nil, nil, nil, nil, nil
	}
}

// isBeingSentLocked reports whether a job is sending an item, or has ended and is not yet settled.
func (e *Engine) isBeingSentLocked(it *item) bool {
	isActive := func(j *job) bool { return !j.Paused }
	return it.batch != nil || slices.ContainsFunc(e.deliveries[delivery{it.group.hash, it.instance}], isActive)
}
