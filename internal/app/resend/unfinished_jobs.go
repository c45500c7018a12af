package resend

import (
	"slices"

	"orthanc-oauth/internal/app/resend/jobs"
)

// JobCounts counts the upload jobs of users and scripts that are queued, running or paused. Their studies are
// not in the backlog, because they have not failed.
type JobCounts struct {
	Total  int
	Paused int
	// Unidentified is the part of Total that may also be for another server. Before version 1.23, the
	// DICOMweb plugin names the server of a job only once the job runs.
	Unidentified int
}

// countUnfinishedJobsLocked returns the counts by the name of the server. The name "" has the unidentified jobs.
func (e *Engine) countUnfinishedJobsLocked() map[string]JobCounts {
	unattached := slices.DeleteFunc(slices.Collect(e.sender.allSubmissionsLocked()), func(own *jobs.Submission) bool { return own.Job() != nil })
	byServer := map[string]JobCounts{}
	for j := range e.jobs.AllOpenLocked() {
		if j.IsOwn() || e.jobs.IsFailingLocked(j) {
			continue
		}
		// The tracker can see one of the engine's jobs before the worker has been told its id.
		if i := slices.IndexFunc(unattached, j.MayBeOf); i >= 0 {
			unattached = slices.Delete(unattached, i, i+1)
			continue
		}
		counts := byServer[j.To().Server]
		counts.Total++
		if j.IsPaused() {
			counts.Paused++
		}
		if !j.IsIdentified() {
			counts.Unidentified++
		}
		byServer[j.To().Server] = counts
	}
	return byServer
}

func (c JobCounts) plus(other JobCounts) JobCounts {
	return JobCounts{Total: c.Total + other.Total, Paused: c.Paused + other.Paused, Unidentified: c.Unidentified + other.Unidentified}
}
