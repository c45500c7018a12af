// Package taskgroup runs goroutines with panic recovery and an orderly shutdown. A component that
// starts goroutines owns a [Group]. Each task gets a context that is cancelled with the group, and
// Close rejects new tasks and waits for the running ones. A panic in a task is logged and affects
// nothing else. Unrecovered, it would crash the host process, which is an imaging server.
//
// It imports only the standard library, so that every package may use it.
package taskgroup

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"
)

// Group is a set of tasks that are cancelled together. Create one with New. Its methods are safe
// for concurrent use.
type Group struct {
	log    *slog.Logger
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // held from checking closed to counting a task, so that Close misses none
	closed  bool
	running map[string]int // number of running tasks, by name
	idle    chan struct{}  // closed when the group is closed and no task is running
}

// New returns an open group. Panics of its tasks are written to log, or discarded if log is nil.
func New(log *slog.Logger) *Group {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	g := &Group{log: log, running: make(map[string]int), idle: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context returns the context that Cancel and Close cancel.
func (g *Group) Context() context.Context { return g.ctx }

// Closed reports whether Cancel or Close has been called.
func (g *Group) Closed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.closed
}

// Go runs task in a goroutine that Close waits for. If the group is closed, it runs nothing and
// returns false.
func (g *Group) Go(name string, task func(ctx context.Context)) bool {
	done, ok := g.Track(name)
	if ok {
		go func() {
			defer done()
			defer Recover(g.log, name)
			task(g.ctx)
		}()
	}
	return ok
}

// Track counts the caller's own goroutine as a task until the caller calls done, which it must do
// exactly once. If the group is closed, ok is false. Unlike Go, Track does not recover panics: it
// is for work whose panic has to reach the caller.
func (g *Group) Track(name string) (done func(), ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, false
	}
	g.running[name]++
	return func() { g.finishTask(name) }, true
}

func (g *Group) finishTask(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running[name]--; g.running[name] == 0 {
		delete(g.running, name)
	}
	if g.closed && len(g.running) == 0 {
		close(g.idle) // This happens only once, because a closed group accepts no tasks.
	}
}

// Cancel cancels the context and rejects new tasks, but does not wait. It is for callers that must
// act between cancelling and waiting, for example to close a connection that a task reads from.
// They call Close afterwards.
func (g *Group) Cancel() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	g.closed = true
	g.cancel()
	if len(g.running) == 0 {
		close(g.idle)
	}
}

// Close cancels the group and waits for its tasks. If ctx is done first, the error names the tasks
// that are still running. Close may be called again to continue waiting.
func (g *Group) Close(ctx context.Context) error {
	g.Cancel()
	select {
	case <-g.idle:
		return nil
	case <-ctx.Done():
	}
	running := g.runningTasks()
	if len(running) == 0 {
		return nil // select picks at random when both are ready
	}
	return fmt.Errorf("background tasks did not stop in time and are still running: %s: %w", strings.Join(running, ", "), ctx.Err())
}

// runningTasks returns the names of the running tasks, each with its count.
func (g *Group) runningTasks() (names []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(g.running)) {
		names = append(names, fmt.Sprintf("%d %s", g.running[name], name))
	}
	return names
}

// ForEach calls task for all items in parallel, at most limit at a time, or all at once if limit is
// 0. It returns when all calls have returned, so no goroutine outlives it. A panic in one call is
// logged, and the others continue.
func ForEach[T any](log *slog.Logger, name string, limit int, items []T, task func(T)) {
	if limit <= 0 {
		limit = len(items)
	}
	slots := make(chan struct{}, limit)
	var all sync.WaitGroup
	for _, item := range items {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			defer Recover(log, name)
			task(item)
		})
	}
	all.Wait()
}

// Map is like ForEach, and returns the results in the order of items. A call that panics leaves the
// zero value.
func Map[T, R any](log *slog.Logger, name string, limit int, items []T, task func(T) R) []R {
	results := make([]R, len(items))
	indexes := make([]int, len(items))
	for i := range indexes {
		indexes[i] = i
	}
	ForEach(log, name, limit, indexes, func(i int) { results[i] = task(items[i]) })
	return results
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Notify wakes the task that receives from signal, unless a signal is already pending. It never blocks.
// The channel must have a buffer of one, or a task that is busy would miss the signal.
func Notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// Recover stops a panic and must be called with defer. It logs the stack and the result of
// DescribePanic. Neither can contain a secret, because a stack trace shows no string contents. If
// log is nil, the panic is discarded.
func Recover(log *slog.Logger, name string) {
	if v := recover(); v != nil {
		log = cmp.Or(log, slog.New(slog.DiscardHandler))
		log.Error("internal error: a background task panicked; please report this bug", "task", name, "panic", DescribePanic(v), "stack", string(debug.Stack()))
	}
}

// DescribePanic returns a description of a recovered value that is safe to log: the message of a
// runtime error, or otherwise only the type. The value itself might contain a token.
//
// Every function that recovers must call it before it returns. This project's tests then fail
// if they have not planned the panic; see failTestIfUnplanned.
func DescribePanic(v any) string {
	description := fmt.Sprintf("%T", v)
	if err, ok := v.(runtime.Error); ok {
		description = err.Error()
	}
	failTestIfUnplanned(description)
	return description
}
