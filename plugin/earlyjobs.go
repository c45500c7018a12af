package main

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// earlyWindow is how long after the start failed jobs are examined, and how long one waits
	// for its server. A job reports its failure about half a second after it has begun.
	earlyWindow = 30 * time.Second
	// maxEarlyJobs bounds the jobs that are examined, and with them the goroutines. Each of
	// Orthanc's job workers can fail two jobs a second.
	maxEarlyJobs = 256
)

// missingServerError is how the DICOMweb plugin's error begins. The server's name follows.
const missingServerError = "Inexistent server: "

// earlyJobs resubmits STOW jobs that began before our servers were registered. Python runs its
// start handler in a thread of its own, so no order of callbacks puts the registration first.
//
// Such a job has not read an instance yet, so it sends all of them when it is resubmitted. That is
// true of no other failure and of no other type of job: those would skip what they had begun.
type earlyJobs struct {
	rest      rest
	log       *slog.Logger
	registrar *registrar
	unsent    *unsent
	tasks     *taskgroup.Group

	mu       sync.Mutex
	examined map[string]bool // Each job is examined once, so it is resubmitted at most once.
	until    time.Time       // The window ends then. It is zero until the start has finished.
}

func newEarlyJobs(r rest, log *slog.Logger, registrar *registrar, unsent *unsent) *earlyJobs {
	return &earlyJobs{rest: r, log: log, registrar: registrar, unsent: unsent, tasks: taskgroup.New(log), examined: map[string]bool{}}
}

// StartFinished begins the last earlyWindow.
func (e *earlyJobs) StartFinished() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.until = time.Now().Add(earlyWindow)
}

// TakeFailure reports whether the failure of a job is handled here. In that case the job is either
// resubmitted, or its failure is passed on to the list of unsent transfers. It does not block.
func (e *earlyJobs) TakeFailure(id string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.examined[id] || len(e.examined) >= maxEarlyJobs || !e.until.IsZero() && time.Now().After(e.until) {
		return false
	}
	e.examined[id] = true
	return e.tasks.Go("early job", func(ctx context.Context) {
		if !e.resubmit(ctx, id) {
			e.unsent.Job(id, failure)
		}
	})
}

// Close ends resubmitting, and waits for calls into Orthanc as long as ctx allows.
func (e *earlyJobs) Close(ctx context.Context) {
	_ = e.tasks.Close(ctx) // A task that is still running checks its context before it resubmits.
}

// resubmit reports whether it has resubmitted the job.
func (e *earlyJobs) resubmit(ctx context.Context, id string) bool {
	server, missing := e.missingServer(id)
	if !missing || !slices.Contains(e.unsent.ours(), server) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, earlyWindow)
	defer cancel()
	for !e.registrar.Has(server) {
		if !taskgroup.Sleep(ctx, settlePause) {
			return false
		}
	}
	// A resubmitted job may no longer say what it sends, so the list has to read it now.
	e.unsent.look(event{id: id, state: pending})
	// A user may have resubmitted or cancelled the job during the wait.
	if _, still := e.missingServer(id); !still || ctx.Err() != nil {
		return false
	}
	if call(e.rest, http.MethodPost, "/jobs/"+id+"/resubmit", struct{}{}, nil) != nil {
		return false
	}
	e.log.Info("resubmitted a job that began before its server was registered", "job", id, "server", server)
	return true
}

// missingServer returns the name of the server whose absence made a STOW job fail. For a
// cancelled job it reports false, whatever else went wrong.
func (e *earlyJobs) missingServer(id string) (server string, missing bool) {
	var j struct {
		Type, State string
		ErrorCode   int
		Content     struct{ FunctionErrorDetails string }
	}
	err := call(e.rest, http.MethodGet, "/jobs/"+id, nil, &j)
	if err != nil || j.Type != stowJob || j.State != failure || j.ErrorCode == cancelled {
		return "", false
	}
	return strings.CutPrefix(j.Content.FunctionErrorDetails, missingServerError)
}
