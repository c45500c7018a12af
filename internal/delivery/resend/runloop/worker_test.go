package runloop

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var errDatabase = errors.New("the database is down")

// withWorker runs steps in virtual time.
func withWorker(t *testing.T, steps []*Step, test func(*testing.T, *Worker)) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorker(NewRuntime(nil, slog.New(slog.DiscardHandler), ""))
		w.rt.Tasks.Go("worker", func(ctx context.Context) { w.Run(ctx, steps) })
		defer w.rt.Tasks.Close(context.Background())
		test(t, w)
	})
}

func TestWorker_HowOftenAStepRuns(t *testing.T) {
	for _, c := range []struct {
		name       string
		interval   time.Duration
		run        func(context.Context) error
		runs, next int32 // These count the runs of the step and of the next one, in just under ten seconds.
	}{
		{"in each round", 0, func(context.Context) error { return nil }, 20, 20},
		{"with an interval", 3 * time.Second, func(context.Context) error { return nil }, 4, 20},
		{"after an error", 0, func(context.Context) error { return errDatabase }, 2, 20},
		{"after a panic", 0, func(context.Context) error { panic("a bug") }, 2, 20},
		{"with work left", 0, func(ctx context.Context) error { <-ctx.Done(); return nil }, 50, 49},
	} {
		var runs, next atomic.Int32
		steps := []*Step{
			{Activity: "first", Interval: c.interval, Run: func(ctx context.Context) error { runs.Add(1); return c.run(ctx) }},
			{Activity: "next", Run: func(context.Context) error { next.Add(1); return nil }},
		}
		withWorker(t, steps, func(t *testing.T, _ *Worker) {
			time.Sleep(10*time.Second - time.Millisecond)
			if runs.Load() != c.runs || next.Load() != c.next {
				t.Errorf("%s: %d runs, and %d of the next step", c.name, runs.Load(), next.Load())
			}
		})
	}
}

func TestWorker_AwaitRoundsEndsWithItsConditionOrItsTimeout(t *testing.T) {
	for _, isDone := range []bool{true, false} {
		withWorker(t, nil, func(t *testing.T, w *Worker) {
			synctest.Wait()
			startedAt := time.Now()
			inTime := w.AwaitRounds(t.Context(), time.Minute, func() bool { return isDone })
			if waited := time.Since(startedAt); inTime != isDone || waited > 0 == isDone {
				t.Errorf("done %v: the result is %v after %v", isDone, inTime, waited)
			}
		})
	}
}

func TestFault(t *testing.T) {
	for _, c := range []struct {
		name    string
		rounds  string // A round follows each ErrorPause, and fails if it is an x.
		isFault bool
	}{
		{"a restart of the database", "xxxxxxxxxxxx", false},
		{"a minute of failures", "xxxxxxxxxxxxx", true},
		{"a job that fails in every other round", "x.x.x.x.x.x.x.", true},
		{"a recovery", "xxxxxxxxxxxxx...", false},
		{"two short streaks", "xxxxxxx...xxxxxxx", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := NewRuntime(nil, slog.New(slog.DiscardHandler), "")
			for _, round := range c.rounds {
				r.RunActivity("work", func() error { return map[rune]error{'x': errDatabase}[round] })
				time.Sleep(ErrorPause)
			}
			if fault := r.FaultLocked(); fault != nil != c.isFault {
				t.Errorf("%s: the fault is %+v", c.name, fault)
			}
		})
	}
}
