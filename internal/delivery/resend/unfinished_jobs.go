package resend

import (
	"slices"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/util/seqs"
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
	unattached := seqs.Select(e.sender.allSubmissionsLocked(), func(own *jobs.Submission) bool { return own.Job() == nil })
	byServer := map[string]JobCounts{}
	// A script can queue thousands of jobs for one server, so the map is used only when the server changes.
	var server string
	var counts JobCounts
	for j := range e.jobs.AllOpenLocked() {
		hasFailed := j.HasStarted() && e.jobs.IsFailingLocked(j)
		if j.IsOwn() || hasFailed {
			continue
		}
		// The tracker can see one of the engine's jobs before the worker has been told its id.
		if i := slices.IndexFunc(unattached, j.MayBeOf); i >= 0 {
			unattached = slices.Delete(unattached, i, i+1)
			continue
		}
		if j.To().Server != server {
			byServer[server] = counts
			server = j.To().Server
			counts = byServer[server]
		}
		counts.Total++
		if j.IsPaused() {
			counts.Paused++
		}
		if !j.IsIdentified() {
			counts.Unidentified++
		}
	}
	byServer[server] = counts
	return byServer
}

func (c JobCounts) plus(other JobCounts) JobCounts {
	return JobCounts{Total: c.Total + other.Total, Paused: c.Paused + other.Paused, Unidentified: c.Unidentified + other.Unidentified}
}
