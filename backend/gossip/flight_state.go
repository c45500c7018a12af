package gossip

import (
	"context"
	"sync"
)

// flightStates tracks the progress of the flights (singleflight calls) that this node leads, so
// that competing leaders can query it.
type flightStates struct {
	mu    sync.Mutex
	byKey map[string]*flightState
}

// flightState is the progress of one flight. The channel changed is closed and replaced on every
// update.
type flightState struct {
	owner   *flightStates
	key     string
	status  peerStatus
	changed chan struct{}
}

func newFlightStates() *flightStates { return &flightStates{byKey: make(map[string]*flightState)} }

// begin registers a flight for key, with the status "peeking". The caller must call end on the
// result.
func (p *flightStates) begin(key string) *flightState {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := &flightState{owner: p, key: key, status: statusPeeking, changed: make(chan struct{})}
	p.byKey[key] = state
	return state
}

func (state *flightState) setStatus(status peerStatus) {
	state.owner.mu.Lock()
	defer state.owner.mu.Unlock()
	state.status = status
	close(state.changed)
	state.changed = make(chan struct{})
}

// end unregisters the flight and wakes the goroutines that wait for it.
func (state *flightState) end() {
	state.owner.mu.Lock()
	defer state.owner.mu.Unlock()
	delete(state.owner.byKey, state.key)
	close(state.changed)
}

// statusOf returns the status of the key's flight, and a channel that is closed on its next update.
// The status is "" if there is no flight.
func (p *flightStates) statusOf(key string) (peerStatus, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.byKey[key]; state != nil {
		return state.status, state.changed
	}
	return "", nil
}

// awaitDecision waits until the key's flight has finished peeking or, if it is already acquiring,
// until that is over. It returns the status at that point, or the current status when ctx ends.
func (p *flightStates) awaitDecision(ctx context.Context, key string) peerStatus {
	for {
		status, changed := p.statusOf(key)
		if status != statusPeeking && status != statusAcquiring {
			return status
		}
		select {
		case <-changed:
			if status == statusPeeking {
				status, _ = p.statusOf(key)
				return status // the decision is all that the caller is waiting for
			}
		case <-ctx.Done():
			return status
		}
	}
}

// awaitIdle waits until no flight is running, or until ctx ends.
func (p *flightStates) awaitIdle(ctx context.Context) {
	for {
		p.mu.Lock()
		var changed <-chan struct{}
		for _, state := range p.byKey {
			changed = state.changed
		}
		p.mu.Unlock()
		if changed == nil {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
