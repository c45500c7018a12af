package main

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// earlyWindow is how long after the start failed jobs are checked, and also how long such a
	// job waits for its server. A job reports its failure about half a second after it has begun.
	earlyWindow = 30 * time.Second
	// maxEarlyJobs bounds the jobs that are checked, and with them the goroutines. Each of
	// Orthanc's job workers can fail two jobs a second.
	maxEarlyJobs = 256
)

// missingServerError is how the DICOMweb plugin's error begins. The server's name follows.
const missingServerError = "Inexistent server: "

// jobFollower is the part of resend.Engine that earlyJobs needs.
type jobFollower interface {
	IsConfigured(server string) bool
	ReadJob(id string)
	JobChanged(id string, state orthanc.JobState)
}

// earlyJobs resubmits STOW jobs that began before our servers were registered. Python runs its
// start handler in a thread of its own, so no order of callbacks puts the registration first.
//
// Such a job has not read any DICOM instance yet, so it sends all of them when it is resubmitted.
// After any other failure, or for any other type of job, a resubmitted job would skip the instances
// that it had begun to process.
type earlyJobs struct {
	client    orthanc.Client
	log       *slog.Logger
	registrar *serverRegistrar
	engine    jobFollower
	tasks     *taskgroup.Group

	mu           sync.Mutex
	checked      map[string]bool // Each job is checked once, so it is resubmitted at most once.
	windowEndsAt time.Time       // It is zero until Orthanc's start has finished.
}

func newEarlyJobs(api orthanc.API, log *slog.Logger, registrar *serverRegistrar, engine jobFollower) *earlyJobs {
	return &earlyJobs{client: orthanc.NewClient(api), log: log, registrar: registrar, engine: engine, tasks: taskgroup.New(log), checked: map[string]bool{}}
}

// StartFinished records that Orthanc has started. Failed jobs are checked for another earlyWindow.
func (e *earlyJobs) StartFinished() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.windowEndsAt = time.Now().Add(earlyWindow)
}

// TakeFailure reports whether the failure of a job is handled here. In that case the job is either
// resubmitted, or its failure is passed on to the resend engine. It does not block.
func (e *earlyJobs) TakeFailure(id string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.checked[id] || len(e.checked) >= maxEarlyJobs || !e.windowEndsAt.IsZero() && time.Now().After(e.windowEndsAt) {
		return false
	}
	e.checked[id] = true
	return e.tasks.Go("early job", func(ctx context.Context) {
		if !e.resubmitIfServerWasMissing(ctx, id) {
			e.engine.JobChanged(id, orthanc.JobFailed)
		}
	})
}

// Close stops resubmitting jobs, and waits for calls into Orthanc until ctx is done.
func (e *earlyJobs) Close(ctx context.Context) {
	_ = e.tasks.Close(ctx) // A task that is still running checks its context before it resubmits.
}

// resubmitIfServerWasMissing resubmits a job that failed because one of our servers was not
// registered yet, as soon as that server exists. It reports whether it has resubmitted the job.
func (e *earlyJobs) resubmitIfServerWasMissing(ctx context.Context, id string) bool {
	server, missing := e.missingServer(id)
	if !missing || !e.engine.IsConfigured(server) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, earlyWindow)
	defer cancel()
	for !e.registrar.Has(server) {
		if !taskgroup.Sleep(ctx, settleInterval) {
			return false
		}
	}
	e.engine.ReadJob(id) // A resubmitted job may no longer list its resources.
	// A user may have resubmitted or cancelled the job during the wait.
	if _, still := e.missingServer(id); !still || ctx.Err() != nil {
		return false
	}
	if e.client.Call(http.MethodPost, orthanc.JobURI(id)+"/resubmit", struct{}{}, nil) != nil {
		return false
	}
	e.log.Info("resubmitted a job that began before its server was registered", "job", id, "server", server)
	return true
}

// missingServer returns the name of the server whose absence made a STOW job fail. For a
// cancelled job it reports false, whatever else went wrong.
func (e *earlyJobs) missingServer(id string) (server string, missing bool) {
	var j struct {
		Type      string
		State     orthanc.JobState
		ErrorCode int
		Content   struct{ FunctionErrorDetails string }
	}
	err := e.client.Get(orthanc.JobURI(id), &j)
	if err != nil || j.Type != orthanc.StowJobType || j.State != orthanc.JobFailed || j.ErrorCode == orthanc.ErrorCodeCancelled {
		return "", false
	}
	return strings.CutPrefix(j.Content.FunctionErrorDetails, missingServerError)
}
