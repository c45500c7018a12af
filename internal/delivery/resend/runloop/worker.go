package runloop

import (
	"context"
	"time"
)

const (
	// RoundInterval is the longest pause between two rounds of the worker.
	RoundInterval = 500 * time.Millisecond
	// stepBudget is how long a step may work before the next step gets its turn.
	stepBudget = 200 * time.Millisecond
)

// Worker makes all calls into Orthanc that can be slow, one after the other.
type Worker struct {
	rt        *Runtime
	nextRound chan struct{} // The worker closes it after its next round.
}

// NewWorker returns a worker that does nothing before Run.
func NewWorker(r *Runtime) *Worker { return &Worker{rt: r, nextRound: make(chan struct{})} }

// Step is one kind of work. It returns when its context ends, and leaves the rest for later.
type Step struct {
	Activity string // See Fault.Activity.
	Run      func(context.Context) error
	Interval time.Duration // If it is zero, the step runs in each round.

	dueAt   time.Time
	failing bool
}

// Run runs rounds of all steps until ctx ends. A step that fails does not hold up the others.
func (w *Worker) Run(ctx context.Context, steps []*Step) {
	ticker := time.NewTicker(RoundInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		w.rt.Lock()
		round := w.nextRound
		w.nextRound = make(chan struct{})
		w.rt.Unlock()
		for _, step := range steps {
			w.runStep(ctx, step)
		}
		close(round)
		select {
		case <-ctx.Done():
		case <-w.rt.wakeWorker:
		case <-ticker.C:
		}
	}
}

func (w *Worker) runStep(ctx context.Context, step *Step) {
	if ctx.Err() != nil || time.Now().Before(step.dueAt) {
		return
	}
	budget, cancel := context.WithTimeout(ctx, stepBudget)
	defer cancel()
	err := w.rt.RunActivity(step.Activity, func() error { return step.Run(budget) })
	step.dueAt = time.Now().Add(step.Interval)
	if err != nil {
		step.dueAt = time.Now().Add(ErrorPause)
		if !step.failing && ctx.Err() == nil {
			w.rt.Log.Warn("cannot update the list of unsent studies; retrying automatically; if this repeats, check Orthanc's database", "error", err)
		}
	} else if budget.Err() != nil {
		w.rt.WakeWorker()
	}
	step.failing = err != nil
}

// AwaitRounds wakes the worker, and calls done with the mutex held after each of its rounds. It returns
// as soon as done returns true, or when the timeout is over.
func (w *Worker) AwaitRounds(ctx context.Context, timeout time.Duration, done func() bool) (inTime bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for first := true; ; first = false {
		var isDone bool
		var round chan struct{}
		w.rt.WithLock(func() {
			isDone = !first && done()
			round = w.nextRound
		})
		if isDone {
			return true
		}
		if first {
			w.rt.WakeWorker()
		}
		select {
		case <-round:
		case <-ctx.Done():
			return false
		case <-w.rt.Tasks.Context().Done():
			return false
		}
	}
}
