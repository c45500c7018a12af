package gossip

import (
	"context"
	"sync"
)

// flightStates tells how the flights that this node leads are doing.
type flightStates struct {
	mu    sync.Mutex
	byKey map[string]*state
}

// state is one flight's progress; changed is closed whenever it moves on.
type state struct {
	owner   *flightStates
	key     string
	status  peerStatus
	changed chan struct{}
}

func newFlightStates() *flightStates { return &flightStates{byKey: make(map[string]*state)} }

func (p *flightStates) begin(key string) *state {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := &state{owner: p, key: key, status: statusPeeking, changed: make(chan struct{})}
	p.byKey[key] = state
	return state
}

func (state *state) setStatus(status peerStatus) {
	state.owner.mu.Lock()
	defer state.owner.mu.Unlock()
	state.status = status
	close(state.changed)
	state.changed = make(chan struct{})
}

func (state *state) end() {
	state.owner.mu.Lock()
	defer state.owner.mu.Unlock()
	delete(state.owner.byKey, state.key)
	close(state.changed)
}

// statusOf returns the phase of the key's flight, "" when there is none, and what is closed when it
// moves on.
func (p *flightStates) statusOf(key string) (peerStatus, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.byKey[key]; state != nil {
		return state.status, state.changed
	}
	return "", nil
}

// awaitDecision returns the phase once it is neither deciding nor acquiring, or as it
// is when ctx ends.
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
				return status // the decision is what was asked for
			}
		case <-ctx.Done():
			return status
		}
	}
}

// awaitIdle waits until no flight is running.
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
