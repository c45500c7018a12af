package listed

import (
	"cmp"
	"context"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend/orthanc"
)

// The upload of a cancelled job ends like any other, so only Orthanc's short history of jobs shows a cancel.

const (
	// A job ends up to jobLag after its upload has failed. Orthanc's clock may be behind by clockSlack.
	jobLag     = 3 * time.Second
	clockSlack = time.Second
)

// jobHistory has the times at which Orthanc's upload jobs have ended.
type jobHistory struct {
	failed, cancelled []time.Time
	// stopped has the jobs that had begun, and are paused or were cancelled. That can be long after their upload.
	stopped []period
}

type period struct{ from, to time.Time }

// readJobHistory returns what it could read. An empty history only leads to more questions.
func readJobHistory(ctx context.Context, api orthancrest.API) (h jobHistory) {
	_ = orthancrest.GetEach(ctx, api, "/jobs?expand", func(job orthanc.Job) {
		endedAt := orthanc.ParseTime(job.CompletionTime)
		isStopped := job.State == orthanc.JobPaused || job.IsCancelled()
		if job.Type == orthanc.StowJobType && isStopped && job.EffectiveRuntime > 0 {
			h.stopped = append(h.stopped, period{orthanc.ParseTime(job.CreationTime), cmp.Or(endedAt, time.Now())})
		}
		switch {
		case job.Type != orthanc.StowJobType:
		case job.IsCancelled():
			h.cancelled = append(h.cancelled, endedAt)
		case job.State == orthanc.JobFailed:
			h.failed = append(h.failed, endedAt)
		}
	})
	return h
}

// showsCancel reports whether a job was cancelled while the uploads of a record failed.
func (h jobHistory) showsCancel(r proxylist.Record) bool {
	return hasJobFor(h.cancelled, r.Since, r.FailedAt)
}

// mayHideCancel reports whether a user had the time to cancel a job of a record, and Orthanc has forgotten that job,
// or whether a job that existed then is now paused or cancelled.
func (h jobHistory) mayHideCancel(r proxylist.Record) bool {
	isForgotten := !r.SlowAt.IsZero() && !hasJobFor(h.failed, r.SlowAt, r.SlowAt)
	return isForgotten || slices.ContainsFunc(h.stopped, func(job period) bool {
		return job.from.Before(r.FailedAt.Add(clockSlack)) && job.to.After(r.Since.Add(-clockSlack))
	})
}

// hasJobFor reports whether one of the jobs may have had an upload that failed in a period.
func hasJobFor(endTimes []time.Time, from, to time.Time) bool {
	return slices.ContainsFunc(endTimes, func(at time.Time) bool { return at.After(from.Add(-clockSlack)) && at.Before(to.Add(jobLag)) })
}
