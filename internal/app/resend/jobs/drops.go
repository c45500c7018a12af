package jobs

import (
	"slices"

	"orthanc-oauth/internal/app/resend/progress"
)

// A user's job that was submitted before a drop may fail after it. Listing its images as waiting would undo the
// drop, so the table remembers each drop until the earlier jobs are settled. It cannot tell at the time of the drop
// which jobs are affected: Orthanc may not have reported a job's content, and the studies of its images are unknown.

// Drop describes the images of a study that an operator has dropped by name.
type Drop struct {
	Study progress.Study
	// Instances is nil if the drop covers the whole study. Otherwise it affects only the jobs that have one of them.
	Instances []string
}

type recordedDrop struct {
	Drop
	lastJobNumber int // Jobs with a higher number were registered after the drop.
}

// RecordDropLocked remembers a drop, and forgets those whose earlier jobs have all been settled.
func (t *Table) RecordDropLocked(drop Drop) {
	t.drops = append(t.drops, recordedDrop{drop, t.lastJobNumber})
	oldest := t.lastJobNumber + 1
	if first := t.queue.Front(); first != nil {
		oldest = first.Value.(*Job).number
	}
	for _, j := range t.ended {
		oldest = min(oldest, j.number)
	}
	t.drops = slices.DeleteFunc(t.drops, func(d recordedDrop) bool { return d.lastJobNumber < oldest })
}

// DroppedStudiesLocked returns the ids of the studies that were dropped for a job's destination after a user
// submitted it. The job must not have been released. The result is empty for the engine's own jobs.
func (t *Table) DroppedStudiesLocked(j *Job) map[string]bool {
	if j.IsOwn() {
		return nil
	}
	hash := j.details.To.Hash
	isInJob := func(instance string) bool { return slices.Contains(t.SendingLocked(hash, instance), j) }
	studies := map[string]bool{}
	for _, d := range t.drops {
		if d.lastJobNumber < j.number || d.Study.Destination != hash {
			continue
		}
		if d.Instances == nil || slices.ContainsFunc(d.Instances, isInJob) {
			studies[d.Study.ID] = true
		}
	}
	return studies
}
