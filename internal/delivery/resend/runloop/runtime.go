package runloop

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// Runtime is what the goroutines of one engine share, apart from its data. Its mutex is the engine's only one for
// that data. The caller of a method whose name ends in Locked must hold it, and no goroutine holds it while
// it calls Orthanc.
type Runtime struct {
	sync.Mutex

	// These never change.
	Log     *slog.Logger
	Client  orthanc.Client
	Journal *journal.Journal
	Tasks   *taskgroup.Group
	Process string // It identifies this engine in journals and leases.

	wakeWorker chan struct{}

	// endedProcesses belongs to the worker. Their journals have been adopted, and their leases are void. The
	// value is true after a stop, and false after a crash.
	endedProcesses map[string]bool

	caps     orthanc.Capabilities
	loaded   bool // The stored backlog has been read.
	stopping bool

	failureStreaks map[string]failureStreak // by activity
}

// NewRuntime does not call Orthanc. Host names this Orthanc in its journal.
func NewRuntime(api orthanc.API, log *slog.Logger, host string) *Runtime {
	r := &Runtime{
		Log:            log,
		Client:         orthanc.NewClient(api),
		Tasks:          taskgroup.New(log),
		Process:        rand.Text(),
		wakeWorker:     make(chan struct{}, 1),
		endedProcesses: map[string]bool{},
		failureStreaks: map[string]failureStreak{},
	}
	r.Journal = journal.New(r.Client, r.Process, host)
	return r
}

// Capabilities returns what works with this Orthanc. Automatic is not set, because it depends on the servers.
func (r *Runtime) Capabilities() orthanc.Capabilities { return r.WithLockValue(r.CapabilitiesLocked) }

// CapabilitiesLocked is the same for a caller that holds the mutex.
func (r *Runtime) CapabilitiesLocked() orthanc.Capabilities { return r.caps }

// SetCapabilitiesLocked takes what Orthanc has said about itself.
func (r *Runtime) SetCapabilitiesLocked(caps orthanc.Capabilities) { r.caps = caps }

// IsLoadedLocked reports whether the stored backlog has been read.
func (r *Runtime) IsLoadedLocked() bool { return r.loaded }

// MarkLoadedLocked notes that the stored backlog has been read.
func (r *Runtime) MarkLoadedLocked() { r.loaded = true }

// IsStoppingLocked reports whether Orthanc's stop has begun.
func (r *Runtime) IsStoppingLocked() bool { return r.stopping }

// MarkStoppingLocked notes that Orthanc's stop has begun.
func (r *Runtime) MarkStoppingLocked() { r.stopping = true }

// HasEnded reports whether the journal of another process has been adopted. Only the worker may call it.
func (r *Runtime) HasEnded(process string) bool {
	_, hasEnded := r.endedProcesses[process]
	return hasEnded
}

// HasStopped reports whether that process had also closed its journal, and so has not crashed.
func (r *Runtime) HasStopped(process string) bool { return r.endedProcesses[process] }

// MarkEnded notes that the journal of another process has been adopted. Only the worker may call it.
func (r *Runtime) MarkEnded(process string, hasStopped bool) { r.endedProcesses[process] = hasStopped }

// WakeWorker has the worker begin its next round without a pause.
func (r *Runtime) WakeWorker() { taskgroup.Notify(r.wakeWorker) }

// WithLock runs a function with the mutex held. The lock is released even if the function panics, because
// the proxy and Orthanc's event thread also need it.
func (r *Runtime) WithLock(f func()) {
	r.Lock()
	defer r.Unlock()
	f()
}

// WithLockValue is like WithLock, and returns the function's result.
func (r *Runtime) WithLockValue[T any](f func() T) T {
	r.Lock()
	defer r.Unlock()
	return f()
}

var errPanicked = errors.New("internal error while processing unsent studies; please report this bug")

// RunRecovering turns a panic of a task into an error, so that the calling goroutine can go on.
func (r *Runtime) RunRecovering(name string, task func() error) (err error) {
	err = errPanicked
	defer taskgroup.Recover(r.Log, name)
	return task()
}

// RunUntil runs a task in a goroutine, and waits until it has returned or ctx has ended.
func (r *Runtime) RunUntil(ctx context.Context, name string, task func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if r.Tasks.Go(name, func(context.Context) { defer cancel(); task(ctx) }) {
		<-ctx.Done()
	}
}

// RunFor is RunUntil with a timeout.
func (r *Runtime) RunFor(timeout time.Duration, name string, task func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	r.RunUntil(ctx, name, task)
}
