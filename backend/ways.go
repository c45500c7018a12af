package backend

import (
	"context"
	"errors"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// Reach says how far a refusal reaches: whether it binds the whole fleet, or only the
// node that met it.
type Reach uint8

// The values of Reach.
const (
	// ProviderRefused: the provider itself said no. It binds everybody, operators included.
	ProviderRefused Reach = iota
	// Unreachable: this node could not reach the provider, so no token can have been issued.
	// Another node may reach it.
	Unreachable
	// Unanswered: a token request was written, and nothing came back that only the
	// provider can have said, or that all of it stands by. A second node is to try.
	Unanswered
	// ProviderDown: the provider is down, as it says itself, or as two nodes got no answer. It
	// binds everybody.
	ProviderDown
)

// Own reports whether a refusal binds only the node that met it.
func (r *Refusal) Own() bool { return r.Reach == Unreachable || r.Reach == Unanswered }

// IsOpening reports whether an error is a way to the provider that is slow to open: see
// Refusal.Opening.
func IsOpening(err error) bool {
	r, refused := errors.AsType[*Refusal](err)
	return refused && r.Opening
}

// maxProbeInterval is the longest pause between two looks whether a lost way is back.
const maxProbeInterval = 30 * time.Second

// Ways remembers for which keys this node cannot reach the provider. The node neither
// leads nor acquires for such a key until a probe in the background gets through. Its
// methods are safe for concurrent use.
type Ways struct {
	tasks       *taskgroup.Group
	onReachable func(key string) // the way is back

	mu          sync.Mutex
	unreachable map[string]*Refusal
}

// NewWays returns Ways with nothing lost. Back is called with a key whose provider can be
// reached again.
func NewWays(tasks *taskgroup.Group, onReachable func(key string)) *Ways {
	return &Ways{tasks: tasks, onReachable: onReachable, unreachable: make(map[string]*Refusal)}
}

// Lost returns why there is no way for key, or nil.
func (w *Ways) Lost(key string) *Refusal {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unreachable[key]
}

// Ended notes how an acquisition of this node's ended: err is nil or its error.
func (w *Ways) Ended(key string, err error) {
	r := AsRefusal(err)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil || r.Reach != Unreachable || r.Probe == nil:
		delete(w.unreachable, key)
		return
	case w.unreachable[key] != nil:
		return
	}
	failure := &Refusal{Code: r.Code, Reach: Unreachable, RetryAfter: MinBackoff, Err: r.Err, Opening: r.Opening, probing: true}
	w.unreachable[key] = failure
	w.tasks.Go("probe provider", func(ctx context.Context) { w.probeUntilReachable(ctx, key, failure, r.Probe) })
}

// probeUntilReachable looks for the way until it is back or has been found otherwise. One that is only
// slow is looked for at once: its connection is on the way.
func (w *Ways) probeUntilReachable(ctx context.Context, key string, failure *Refusal, probe func(context.Context) error) {
	for interval := MinBackoff; ; interval = min(2*interval, maxProbeInterval) {
		if !failure.Opening && !taskgroup.Sleep(ctx, interval) || w.Lost(key) != failure {
			return
		}
		err := probe(ctx)
		if err == nil {
			w.onReachable(key)
			w.compareAndSwap(key, failure, nil)
			return
		}
		updated := *failure
		updated.Opening, updated.Err = false, err
		if !w.compareAndSwap(key, failure, &updated) {
			return
		}
		failure = &updated
	}
}

// compareAndSwap notes what has become of a lost way, nil for one that is back, and reports
// whether it was still the lost one.
func (w *Ways) compareAndSwap(key string, failure, next *Refusal) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unreachable[key] != failure {
		return false
	}
	if w.unreachable[key] = next; next == nil {
		delete(w.unreachable, key)
	}
	return true
}
