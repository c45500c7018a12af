package resend

import "orthanc-oauth/internal/domain/orthanc"

// JobChanged handles Orthanc's report that a job was submitted or has ended. It does not block.
func (e *Engine) JobChanged(id string, state orthanc.JobState) {
	e.tracker.HandleChange(id, state)
}

// JobRequested handles the notice that Orthanc has received a request to cancel, pause, resume or
// resubmit a job. Orthanc has not carried it out yet, and may still deny it. For a cancel,
// JobRequested waits briefly until the journal is stored.
func (e *Engine) JobRequested(id string, cancel bool) { e.tracker.HandleRequest(id, cancel) }

// ReadJob records the server and the instances of a job. The plugin must call it before it resubmits
// a job, because resubmitting clears the job's content.
func (e *Engine) ReadJob(id string) { e.tracker.RefreshJob(id, orthanc.JobPending) }

// InstanceDeleted handles Orthanc's report that it has deleted an instance. It does not block.
func (e *Engine) InstanceDeleted(id string) { e.labels.NoteDeletion(id) }
