package resend

import (
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/schedule"
)

func kindOf(j *jobs.Job) schedule.JobKind {
	switch {
	case orderOf(j) != nil:
		return schedule.OrderJob
	case batchOf(j) != nil:
		return contentOf(j).Kind()
	case j.IsResend():
		return schedule.ResendJob
	}
	return schedule.UserJob
}

// isUnneeded reports whether one of the engine's jobs has no image left to send.
func isUnneeded(j *jobs.Job) bool {
	if orderOf(j) != nil {
		return orderOf(j).IsDropped() || orderOf(j).IsCancelled()
	}
	return batchOf(j) != nil && len(contentOf(j).Instances()) == 0
}

// contentOf returns nil unless this process has submitted a job to resend instances.
func contentOf(j *jobs.Job) *backlog.Batch {
	if b := batchOf(j); b != nil {
		return b.content
	}
	return nil
}

// orderOf returns nil unless this process has submitted a job for an order.
func orderOf(j *jobs.Job) *orders.Order {
	o, _ := j.Work().(*orders.Order)
	return o
}

// batchOf returns nil unless this process has submitted a job to resend instances.
func batchOf(j *jobs.Job) *batch {
	b, _ := j.Work().(*batch)
	return b
}

// batch is one resend job.
type batch struct {
	jobs.Submission
	content      *backlog.Batch
	hasLostLabel bool // See sender.readLabel.
}
