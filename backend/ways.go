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

// probeEvery is the longest pause between two looks whether a lost way is back.
const probeEvery = 30 * time.Second

// Ways remembers for which keys this node cannot reach the provider. The node neither
// leads nor acquires for such a key until a probe in the background gets through. Its
// methods are safe for concurrent use.
type Ways struct {
	life *taskgroup.Group
	back func(key string) // the way is back

	mu   sync.Mutex
	lost map[string]*Refusal
}

// NewWays returns Ways with nothing lost. Back is called with a key whose provider can be
// reached again.
func NewWays(l *taskgroup.Group, back func(key string)) *Ways {
	return &Ways{life: l, back: back, lost: make(map[string]*Refusal)}
}

// Lost returns why there is no way for key, or nil.
func (w *Ways) Lost(key string) *Refusal {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lost[key]
}

// Ended notes how an acquisition of this node's ended: err is nil or its error.
func (w *Ways) Ended(key string, err error) {
	r := AsRefusal(err)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil || r.Reach != Unreachable || r.Probe == nil:
		delete(w.lost, key)
		return
	case w.lost[key] != nil:
		return
	}
	lost := &Refusal{Code: r.Code, Reach: Unreachable, RetryAfter: MinBackoff, Err: r.Err, Opening: r.Opening, probed: true}
	w.lost[key] = lost
	w.life.Go("probe provider", func(ctx context.Context) { w.probe(ctx, key, lost, r.Probe) })
}

// probe looks for the way until it is back or has been found otherwise. One that is only
// slow is looked for at once: its connection is on the way.
func (w *Ways) probe(ctx context.Context, key string, lost *Refusal, works func(context.Context) error) {
	for pause := MinBackoff; ; pause = min(2*pause, probeEvery) {
		if !lost.Opening && !taskgroup.Sleep(ctx, pause) || w.Lost(key) != lost {
			return
		}
		why := works(ctx)
		if why == nil {
			w.back(key)
			w.replace(key, lost, nil)
			return
		}
		shut := *lost
		shut.Opening, shut.Err = false, why
		if !w.replace(key, lost, &shut) {
			return
		}
		lost = &shut
	}
}

// replace notes what has become of a lost way, nil for one that is back, and reports
// whether it was still the lost one.
func (w *Ways) replace(key string, lost, next *Refusal) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lost[key] != lost {
		return false
	}
	if w.lost[key] = next; next == nil {
		delete(w.lost, key)
	}
	return true
}
