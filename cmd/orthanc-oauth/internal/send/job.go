package send

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/orthanc"
	"orthanc-oauth/internal/app/resend"
)

const (
	pollInterval = 50 * time.Millisecond
	// After an interruption, a running job gets finishTime, because a cancelled upload leaves in doubt
	// what the archive has. It is then cancelled, and gets cancelTime to end.
	finishTime = 8 * time.Second
	cancelTime = 4 * time.Second
	// cancelledCode is Orthanc's ErrorCode for a job that was cancelled.
	cancelledCode = 37
)

var (
	errCancelled = stopError("stopped, because somebody has cancelled its job in Orthanc")
	errPaused    = stopError("stopped, because somebody has paused its job in Orthanc; that job is now cancelled")
)

// JobResult is what Orthanc says about a job that has ended.
type JobResult struct {
	// IsSuccess says that the archive has confirmed the upload. It does not prove that the images have arrived.
	IsSuccess bool
	// IsUnknown says that the job has left Orthanc's history before its result could be read.
	IsUnknown bool
	// MayBeCancelled says that such a job was never seen to run.
	MayBeCancelled bool
	// IsOutdated says that no job was submitted, because Orthanc no longer has one of the images.
	IsOutdated bool
	// Took leaves out the time in Orthanc's queue.
	Took time.Duration
	// Cause says why the job has failed, as far as that is known.
	Cause string
}

// jobStatus is Orthanc's description of a job.
type jobStatus struct {
	ID           string
	Priority     int
	State        string
	ErrorCode    int
	CreationTime string
}

// Orthanc runs the jobs for one server, and reads what the plugin knows about them.
type Orthanc struct {
	API         orthancrest.API
	Server      string // This is the archive's name in the plugin.
	ServerRoute string // Orthanc's DICOMweb plugin calls the archive below this route.
	// OtherRuns marks the jobs as those of a run of send.
	OtherRuns *OtherRuns
}

// RunJob sends images in a new job, and returns when that job has ended. It never resumes or resubmits a
// job, because Orthanc then skips images. If ctx is cancelled, it ends the job first, or says that it goes on.
func (o Orthanc) RunJob(ctx context.Context, imageIDs []string) (JobResult, error) {
	submittedAt := time.Now()
	var job struct{ ID string }
	request := map[string]any{"Resources": imageIDs, "Synchronous": false, "Priority": o.OtherRuns.priority}
	// An abandoned request would leave a job whose ID is unknown.
	switch err := o.API.Post(context.WithoutCancel(ctx), o.ServerRoute+"/stow", request, &job); {
	case orthancrest.IsNotFound(err):
		return JobResult{IsOutdated: true, Cause: "an image was deleted from Orthanc before it was sent"}, nil
	case errors.Is(err, orthancrest.ErrTimeout):
		return JobResult{}, fmt.Errorf("cannot submit a job: %w; Orthanc may still run it, so wait until its jobs have ended, and use a longer --timeout", err)
	case err != nil:
		return JobResult{}, fmt.Errorf("cannot submit a job: %w", err)
	}
	o.OtherRuns.noteOwn(job.ID)
	submitTime := time.Since(submittedAt)
	result, err := o.awaitJob(ctx, job.ID)
	result.Took += submitTime
	return result, err
}

// AwaitOtherRuns is OtherRuns.Await.
func (o Orthanc) AwaitOtherRuns(ctx context.Context) (hasWaited bool, err error) {
	return o.OtherRuns.Await(ctx)
}

// LastRefusal is outage.AskProxy.
func (o Orthanc) LastRefusal(ctx context.Context) (retryAfter time.Duration, isAboutImages bool) {
	return outage.AskProxy(ctx, o.API, o.ServerRoute)
}

// CountWorkers returns how many jobs Orthanc runs at a time, or 0 if neither Orthanc nor the plugin says so.
func (o Orthanc) CountWorkers(ctx context.Context) int {
	var system struct{ Performance struct{ ConcurrentJobs int } }
	if o.API.Get(ctx, "/system", &system) == nil && system.Performance.ConcurrentJobs > 0 {
		return system.Performance.ConcurrentJobs
	}
	var plugin struct {
		Data struct{ Backlog diagnosis.BacklogStatus }
	}
	_ = o.API.Get(ctx, "/dicomweb-oauth/unsent?state="+string(resend.StateLost), &plugin) // The route is missing with a sidecar.
	return plugin.Data.Backlog.JobWorkers
}

func (o Orthanc) awaitJob(ctx context.Context, id string) (JobResult, error) {
	uninterrupted := context.WithoutCancel(ctx)
	startedAt := time.Now()
	interruptedAt := startedAt
	var job jobStatus
	for ; ; time.Sleep(pollInterval) {
		if ctx.Err() == nil {
			interruptedAt = time.Now()
		}
		switch err := o.API.Get(uninterrupted, jobPath(id), &job); {
		case orthancrest.IsNotFound(err): // The job has ended, but Orthanc's history is short.
			return JobResult{IsUnknown: true, MayBeCancelled: job.State == "Pending", Took: time.Since(startedAt), Cause: o.failureCause(ctx, id, job)}, nil
		case err != nil:
			o.cancelJob(uninterrupted, id)
			return JobResult{}, fmt.Errorf("cannot follow the job in Orthanc: %w", err)
		case job.ErrorCode == cancelledCode:
			return JobResult{}, errCancelled
		case job.State == "Success":
			return JobResult{IsSuccess: true, Took: time.Since(startedAt)}, nil
		case job.State == "Failure":
			return JobResult{Took: time.Since(startedAt), Cause: o.failureCause(ctx, id, job)}, nil
		case job.State == "Paused":
			o.cancelJob(uninterrupted, id)
			return JobResult{}, errPaused
		case ctx.Err() != nil && (job.State == "Pending" || time.Since(interruptedAt) > finishTime):
			// If nothing says which upload belongs to the job, a cancel would make the plugin hold the studies of
			// all running uploads. Such a job ends by itself, and the next run waits for it.
			if job.State == "Pending" || o.namesItsImages(uninterrupted, id) {
				o.cancelJob(uninterrupted, id)
			} else {
				o.OtherRuns.notify("A job is still running in Orthanc. Wait for its end before you restart Orthanc.")
			}
			return JobResult{}, ctx.Err()
		case job.State == "Pending":
			startedAt = time.Now()
		}
	}
}

// namesItsImages reports whether Orthanc says what a job sends, which needs DICOMweb plugin 1.18.
func (o Orthanc) namesItsImages(ctx context.Context, id string) bool {
	var job orthanc.Job
	return o.API.Get(ctx, jobPath(id), &job) != nil || len(job.Content.Resources.Instances) > 0
}

// cancelJob cancels a job, and waits for its end if it is running. A failure changes nothing for the
// caller, which is about to report why it stops.
func (o Orthanc) cancelJob(ctx context.Context, id string) {
	ctx, stop := context.WithTimeout(ctx, cancelTime)
	defer stop()
	err := o.API.Call(ctx, http.MethodPost, jobPath(id)+"/cancel", struct{}{}, func(io.Reader) error { return nil })
	for job := (jobStatus{State: "Running"}); err == nil && job.State == "Running"; time.Sleep(pollInterval) {
		err = o.API.Get(ctx, jobPath(id), &job)
	}
}

func jobPath(id string) string { return "/jobs/" + url.PathEscape(id) }
