package jobs

import (
	"slices"

	"orthanc-oauth/internal/app/resend/progress"
)

// A user's job that was submitted before a drop may fail after it. Listing its images as waiting would undo the
// drop, so the table remembers each drop until the results of all earlier jobs are in the backlog. The affected jobs
// cannot be marked at the time of the drop: Orthanc may not report the content of a queued job, and the engine looks
// up the studies of a job's images only after the job has ended.

// Drop describes what an operator has dropped by selecting one study.
type Drop struct {
	Study progress.Study
	// Instances is nil for a waiting study, which is dropped as a whole. For a held study it has the held
	// instances, and the drop affects only the jobs that contain one of them.
	Instances []string
}

type recordedDrop struct {
	Drop
	lastJobNumber int // Jobs with a higher number were registered after the drop.
}

// RecordDropLocked remembers a drop, and forgets those whose earlier jobs have all been settled.
func (t *Table) RecordDropLocked(drop Drop) {
	t.drops = append(t.drops, recordedDrop{drop, t.lastJobNumber})
	firstUnsettledNumber := t.lastJobNumber + 1
	if first := t.queue.Front(); first != nil {
		firstUnsettledNumber = first.Value.(*Job).number
	}
	for _, j := range t.ended {
		firstUnsettledNumber = min(firstUnsettledNumber, j.number)
	}
	t.drops = slices.DeleteFunc(t.drops, func(d recordedDrop) bool { return d.lastJobNumber < firstUnsettledNumber })
}

// DroppedStudiesLocked returns the ids of the studies that were dropped for a job's destination after a user
// submitted it. The result is empty for the engine's own jobs. The method must be called before ReleaseLocked.
func (t *Table) DroppedStudiesLocked(j *Job) map[string]bool {
	if j.IsOwn() {
		return nil
	}
	destination := j.details.To.Hash
	isInJob := func(instance string) bool { return slices.Contains(t.SendingLocked(destination, instance), j) }
	studies := map[string]bool{}
	for _, d := range t.drops {
		if d.lastJobNumber < j.number || d.Study.Destination != destination {
			continue
		}
		if d.Instances == nil || slices.ContainsFunc(d.Instances, isInJob) {
			studies[d.Study.ID] = true
		}
	}
	return studies
}
