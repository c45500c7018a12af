// Package taskgroup bounds what runs beside its caller. A [Group] is the lifetime of
// one thing that starts goroutines: each gets a context that ends with the
// group, a panic in one is logged and ends nothing else, and Close starts no
// more and waits for those there are. A panic that escapes a goroutine would end
// the host, which is an imaging server.
//
// It imports only the standard library, so that every package may use it.
package taskgroup

import (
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

// Group is a lifetime. Its methods are safe for concurrent use; make one with
// New.
type Group struct {
	log    *slog.Logger
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // held from "not ended" to "counted in", so that Close misses nobody
	closed  bool
	running map[string]int // tasks by name
	idle    chan struct{}  // closed when ended and nothing runs
}

// New returns a lifetime that has begun. Panics of its tasks go to log; nil
// discards them.
func New(log *slog.Logger) *Group {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	g := &Group{log: log, running: make(map[string]int), idle: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context returns the context that ends with the group, at End or Close.
func (g *Group) Context() context.Context { return g.ctx }

// Closed reports whether the group has ended, at End or Close.
func (g *Group) Closed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.closed
}

// Go runs task in a goroutine that Close waits for. It reports false, and runs
// nothing, once the group has ended.
func (g *Group) Go(name string, task func(ctx context.Context)) bool {
	done, ok := g.Enter(name)
	if ok {
		go func() {
			defer done()
			defer Recover(g.log, name)
			task(g.ctx)
		}()
	}
	return ok
}

// Enter counts the caller's own goroutine in until it calls leave, once. It
// reports false when the group has ended. Unlike Go it recovers nothing: it is
// for work whose panic is somebody's answer.
func (g *Group) Enter(name string) (done func(), ok bool) {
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
		close(g.idle) // for the last only: nothing enters any more
	}
}

// End ends the context and starts nothing more, without waiting. It is for who
// must do something between the two, such as closing what a task reads from;
// Close follows.
func (g *Group) End() {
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

// Close ends the group and waits for its tasks, no longer than ctx allows; its
// error names those that still run. It may be called again, to go on waiting.
func (g *Group) Close(ctx context.Context) error {
	g.End()
	select {
	case <-g.idle:
		return nil
	case <-ctx.Done():
	}
	running := g.runningTasks()
	if len(running) == 0 {
		return nil // select picks at random when both are ready
	}
	return fmt.Errorf("still running: %s: %w", strings.Join(running, ", "), ctx.Err())
}

// runningTasks names the tasks that run, and how many of each.
func (g *Group) runningTasks() (names []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(g.running)) {
		names = append(names, fmt.Sprintf("%d %s", g.running[name], name))
	}
	return names
}

// Each calls task for all items in parallel, at most limit at a time and all at
// once when limit is 0, and returns when the last has ended: who waits for the
// caller has waited for them. A panic in one is logged; the others go on.
func Each[T any](log *slog.Logger, name string, limit int, items []T, task func(T)) {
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

// Sleep waits for d, and reports false where ctx ended before.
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

// Recover is deferred where a panic must go no further. It logs where the panic
// was, and Panic of its value. The stack holds no text of values either. A nil log
// discards it.
func Recover(log *slog.Logger, name string) {
	if v := recover(); v != nil && log != nil {
		log.Error("task panicked", "task", name, "panic", Panic(v), "stack", string(debug.Stack()))
	}
}

// Panic says of a recovered value the text of a runtime error or else only the
// type: what a panic carries may be a token.
func Panic(v any) string {
	if err, ok := v.(runtime.Error); ok {
		return err.Error()
	}
	return fmt.Sprintf("%T", v)
}
