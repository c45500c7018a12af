// Package storm schedules the faults of a chaos run: their kind, time, target and duration. The
// process and container suites share it, and each supplies the functions that inject its faults.
// Its own tests run with
//
//	go test ./chaos/storm
package storm

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
)

// ErrBusy means that another fault already holds the target. A fault that returns it is not
// counted.
var ErrBusy = errors.New("nothing left to do this to")

// Step is one fault of a schedule.
type Step struct {
	Kind, What string
	After      time.Duration // start time, counted from the call of Rage
	Inject     func(ctx context.Context) error
	// Describe is optional. It replaces What after Inject has returned, when the real target is known.
	Describe func() string
}

// Storm injects faults and records them. Its methods are safe for concurrent use.
type Storm struct {
	timeline   *history.Timeline
	providerMu sync.Mutex // held during a provider fault

	mu     sync.Mutex
	faults []*history.Fault
	errs   []error
}

// New returns a Storm that records its faults in t.
func New(t *history.Timeline) *Storm { return &Storm{timeline: t} }

// Rage injects each step at its time and returns when all of them have ended.
func (s *Storm) Rage(ctx context.Context, steps []Step) {
	var all sync.WaitGroup
	for _, p := range steps {
		all.Go(func() {
			Pause(ctx, p.After)
			if ctx.Err() == nil {
				s.inject(ctx, p)
			}
		})
	}
	all.Wait()
}

func (s *Storm) inject(ctx context.Context, p Step) {
	f := &history.Fault{Kind: p.Kind, What: p.What, Begun: s.timeline.Now(), Extras: map[int]int{}}
	err := p.Inject(ctx)
	f.End = s.timeline.Now()
	if p.Describe != nil {
		f.What = p.Describe()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case errors.Is(err, ErrBusy):
	case err != nil:
		s.errs = append(s.errs, fmt.Errorf("%s: %w", f.What, err))
	default:
		s.faults = append(s.faults, f)
	}
}

// Faults returns the faults that were injected.
func (s *Storm) Faults() []*history.Fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.faults
}

// Errors returns the error of each fault that could not be injected.
func (s *Storm) Errors() []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.errs
}

// Err joins the results of Errors.
func (s *Storm) Err() error { return errors.Join(s.Errors()...) }

// Last returns the time at which the last fault ended.
func (s *Storm) Last() (end time.Duration) {
	for _, f := range s.Faults() {
		end = max(end, f.End)
	}
	return end
}

// Take reserves a node's process, so that only one fault affects it at a time. It picks the node
// want or, if that is reserved, the next free one among the given number of nodes.
func (s *Storm) Take(want, nodes int) (node int, free func(), ok bool) {
	s.timeline.Change(func(m *history.Moment) {
		for i := range nodes {
			if n := (want + i) % nodes; !ok && !m.Running[n] {
				m.Running[n], node, ok = true, n, true
			}
		}
	})
	return node, func() { s.timeline.Change(func(m *history.Moment) { delete(m.Running, node) }) }, ok
}

// Hold reserves a node as Take does, calls f with it, and releases it. It returns ErrBusy if no
// node is free.
func (s *Storm) Hold(want, nodes int, f func(node int) error) error {
	node, free, ok := s.Take(want, nodes)
	if !ok {
		return ErrBusy
	}
	defer free()
	return f(node)
}

// Provider injects a provider fault for the duration d by calling begin and end. It returns ErrBusy
// if the provider is already reserved.
func (s *Storm) Provider(ctx context.Context, d time.Duration, begin, end func() error) error {
	if !s.providerMu.TryLock() {
		return ErrBusy
	}
	defer s.providerMu.Unlock()
	s.timeline.Change(func(m *history.Moment) { m.IdP++ })
	defer s.timeline.Change(func(m *history.Moment) { m.IdP-- })
	if err := begin(); err != nil {
		return err
	}
	Pause(ctx, d)
	return end()
}

// Whole calls f, which needs a working provider, and prevents provider faults from starting
// meanwhile. It returns ErrBusy if the provider is already reserved.
func (s *Storm) Whole(f func() error) error {
	if !s.providerMu.TryLock() {
		return ErrBusy
	}
	defer s.providerMu.Unlock()
	return f()
}

// Pause waits for d, or until ctx is done.
func Pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
