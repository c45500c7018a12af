package listed

import (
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
type jobHistory struct{ failed, cancelled []time.Time }

// readJobHistory returns what it could read. An empty history only leads to more questions.
func readJobHistory(ctx context.Context, api orthancrest.API) (h jobHistory) {
	_ = orthancrest.GetEach(ctx, api, "/jobs?expand", func(job orthanc.Job) {
		switch endedAt := orthanc.ParseTime(job.CompletionTime); {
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

// mayHideCancel reports whether a user had the time to cancel a job of a record, and Orthanc has forgotten that job.
func (h jobHistory) mayHideCancel(r proxylist.Record) bool {
	return !r.SlowAt.IsZero() && !hasJobFor(h.failed, r.SlowAt, r.SlowAt)
}

// hasJobFor reports whether one of the jobs may have had an upload that failed in a period.
func hasJobFor(endTimes []time.Time, from, to time.Time) bool {
	return slices.ContainsFunc(endTimes, func(at time.Time) bool { return at.After(from.Add(-clockSlack)) && at.Before(to.Add(jobLag)) })
}
