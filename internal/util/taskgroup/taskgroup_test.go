package taskgroup_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

func TestClose_CancelsTheContextAndWaitsForTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := taskgroup.New(nil)
		var done atomic.Bool
		started := g.Go("slow", func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(time.Second) // simulates cleanup work
			done.Store(true)
		})
		if !started || g.Closed() {
			t.Fatal("a new group accepts no task")
		}
		began := time.Now()
		if err := g.Close(t.Context()); err != nil || !done.Load() {
			t.Errorf("Close: %v, task done: %v", err, done.Load())
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("Close took %v", took)
		}
		if g.Context().Err() == nil || !g.Closed() {
			t.Error("the group is still open")
		}
	})
}

func TestClose_TimesOutAndNamesTheRunningTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := taskgroup.New(nil)
		hang := make(chan struct{})
		for _, name := range []string{"push", "peek", "push"} {
			g.Go(name, func(context.Context) { <-hang })
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := g.Close(ctx)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "still running: 1 peek, 2 push") {
			t.Errorf("Close: %v", err)
		}
		close(hang)
		if err := g.Close(t.Context()); err != nil {
			t.Errorf("Close again, when all have ended: %v", err)
		}
	})
}

func TestClose_WithoutTasksSucceedsWithACancelledContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 { // select picks at random when both are ready
		if err := taskgroup.New(nil).Close(ctx); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGo_RunsNothingAfterCancel(t *testing.T) {
	g := taskgroup.New(nil)
	g.Cancel()
	if g.Go("late", func(context.Context) { t.Error("ran") }) {
		t.Error("Go reports that it runs")
	}
	if _, ok := g.Track("late"); ok {
		t.Error("Track succeeds after Cancel")
	}
	if err := g.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// Close must wait for every task that Go has accepted. This test is most useful with the race
// detector.
func TestGo_DuringClose(t *testing.T) {
	for range 200 {
		g := taskgroup.New(nil)
		var promised, ran atomic.Int64
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				for g.Go("task", func(context.Context) { ran.Add(1) }) {
					promised.Add(1)
					runtime.Gosched() // Otherwise thousands of tasks start before Close gets a processor.
				}
			})
		}
		runtime.Gosched()
		if err := g.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		after := ran.Load()
		callers.Wait()
		if p := promised.Load(); p != after {
			t.Fatalf("%d tasks promised, %d had run when Close returned", p, after)
		}
	}
}

func TestTrack_MakesCloseWaitUntilDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := taskgroup.New(nil)
		done, ok := g.Track("request")
		if !ok {
			t.Fatal("Track fails on a new group")
		}
		time.AfterFunc(time.Minute, done)
		began := time.Now()
		if err := g.Close(t.Context()); err != nil || time.Since(began) != time.Minute {
			t.Errorf("Close after %v: %v", time.Since(began), err)
		}
	})
}

func TestGo_LogsAPanicWithItsStackButNotItsValue(t *testing.T) {
	cases := []struct {
		name string
		task func(context.Context)
		want string
	}{
		{"a value", func(context.Context) { panic("canary") }, "panic=string"},
		{"an error", func(context.Context) { panic(errors.New("canary")) }, "panic=*errors.errorString"},
		{"a runtime error", func(context.Context) { panicOnPurpose(func() { _ = []string{"canary"}[runtime.NumCPU()] }) }, "index out of range"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var log bytes.Buffer
			g := taskgroup.New(slog.New(slog.NewTextHandler(&log, nil)))
			g.Go("the task", c.task)
			if err := g.Close(t.Context()); err != nil {
				t.Fatal(err) // A task that has panicked must count as finished.
			}
			for _, want := range []string{c.want, `task="the task"`, "taskgroup_test.go"} {
				if !strings.Contains(log.String(), want) {
					t.Errorf("%q is missing in %s", want, log.String())
				}
			}
			if strings.Contains(log.String(), "canary") {
				t.Errorf("the value is in the log: %s", log.String())
			}
		})
	}
}

func TestForEach_RunsAllInParallelAndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var ran atomic.Int64
		taskgroup.ForEach(nil, "sleep", 0, make([]int, 10), func(int) { time.Sleep(time.Second); ran.Add(1) })
		if ran.Load() != 10 || time.Since(began) != time.Second {
			t.Errorf("%d ran in %v", ran.Load(), time.Since(began))
		}
	})
}

func TestForEach_RespectsItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		taskgroup.ForEach(nil, "sleep", 3, make([]int, 7), func(int) { time.Sleep(time.Second) })
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("7 of a second each, 3 at a time, took %v", took)
		}
	})
}

func TestForEach_ReturnsWithoutItems(t *testing.T) {
	taskgroup.ForEach(nil, "nothing", 0, nil, func(int) { t.Error("ran") })
}

func TestForEach_APanicEndsOnlyOneTask(t *testing.T) {
	var log bytes.Buffer
	var ran atomic.Int64
	taskgroup.ForEach(slog.New(slog.NewTextHandler(&log, nil)), "divide", 1, []int{0, 1, 0, 2}, func(n int) {
		if n == 0 {
			panic("division by zero")
		}
		ran.Add(1)
	})
	if ran.Load() != 2 || strings.Count(log.String(), "task=divide") != 2 {
		t.Errorf("%d ran on, log: %s", ran.Load(), log.String())
	}
}

func TestMap_KeepsTheOrderOfItemsDespiteAPanic(t *testing.T) {
	got := taskgroup.Map(nil, "double", 2, []int{3, 0, 1, 2}, func(n int) int {
		if n == 0 {
			panic("planned")
		}
		return 2 * n
	})
	if want := []int{6, 0, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
