package storm

import (
	"context"
	"maps"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
)

// Wanted is the desired state of the nodes' packet filters.
type Wanted struct {
	Blocked map[[2]int]bool // pairs (from, to) whose packets are dropped
	Lost    map[int]int     // percentage of each node's packets to drop, in both directions
	NoWay   map[int]Spoil   // how each node's traffic to the provider is disturbed
}

// Spoil is a kind of disturbance of a node's traffic to the provider.
type Spoil int

// These are the values of Spoil.
const (
	Swallow Spoil = 1 + iota // packets are dropped silently
	Reset                    // each connection is reset after it has been opened
)

// Links injects faults into the network between the nodes of a run and records them in the
// timeline. Its methods are safe for concurrent use.
type Links struct {
	timeline *history.Timeline
	apply    func(ctx context.Context, w Wanted) error

	mu             sync.Mutex // held while filters are changed
	lossPercent    map[int]int
	providerFaults map[int]Spoil
	unblocking     map[[2]int]int
}

// NewLinks returns a network without faults. The function apply must set the nodes' packet filters
// to the wanted state.
func NewLinks(t *history.Timeline, apply func(ctx context.Context, w Wanted) error) *Links {
	return &Links{timeline: t, apply: apply, lossPercent: map[int]int{}, providerFaults: map[int]Spoil{}, unblocking: map[[2]int]int{}}
}

// Apply sets every node's packet filter for the active faults, except those that are ending.
func (l *Links) Apply(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := Wanted{Blocked: map[[2]int]bool{}, Lost: maps.Clone(l.lossPercent), NoWay: maps.Clone(l.providerFaults)}
	for pair, n := range l.timeline.Current().Blocked {
		if n > l.unblocking[pair] {
			w.Blocked[pair] = true
		}
	}
	return l.apply(ctx, w)
}

// Drop drops all packets from the first to the second node of each pair for the duration d.
func (l *Links) Drop(ctx context.Context, d time.Duration, pairs ...[2]int) error {
	record := func(delta int) {
		l.timeline.Change(func(m *history.Moment) {
			for _, pair := range pairs {
				history.Count(m.Blocked, pair, delta)
			}
		})
	}
	record(1)
	if err := l.Apply(ctx); err != nil {
		return err
	}
	Pause(ctx, d)
	// Lift the filters first, and only then record the end of the fault in the timeline. Nodes that
	// the timeline shows as connected must really be connected.
	l.mu.Lock()
	l.countUnblocking(pairs, 1)
	l.mu.Unlock()
	err := l.Apply(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	record(-1)
	l.countUnblocking(pairs, -1)
	return err
}

// countUnblocking adds delta to the number of ending faults of each pair. The caller must hold
// l.mu.
func (l *Links) countUnblocking(pairs [][2]int, delta int) {
	for _, pair := range pairs {
		history.Count(l.unblocking, pair, delta)
	}
}

// Lose adds delta to the percentage of packets that a node loses.
func (l *Links) Lose(ctx context.Context, node, delta int) error {
	l.mu.Lock()
	history.Count(l.lossPercent, node, delta)
	l.mu.Unlock()
	return l.Apply(ctx)
}

// Loss makes a node lose a percentage of its packets for the duration d.
func (l *Links) Loss(ctx context.Context, d time.Duration, node, percent int) error {
	l.timeline.Change(func(m *history.Moment) { history.Count(m.Lossy, node, 1) })
	defer l.timeline.Change(func(m *history.Moment) { history.Count(m.Lossy, node, -1) })
	if err := l.Lose(ctx, node, percent); err != nil {
		return err
	}
	Pause(ctx, d)
	return l.Lose(ctx, node, -percent)
}

// Spoil disturbs only a node's traffic to the provider, for the duration d. It returns ErrBusy if
// that traffic is already disturbed.
func (l *Links) Spoil(ctx context.Context, d time.Duration, node int, how Spoil) error {
	l.mu.Lock()
	if l.providerFaults[node] != 0 {
		l.mu.Unlock()
		return ErrBusy
	}
	l.providerFaults[node] = how
	l.mu.Unlock()
	l.timeline.Change(func(m *history.Moment) { history.Count(m.NoWay, node, 1) })
	defer l.timeline.Change(func(m *history.Moment) { history.Count(m.NoWay, node, -1) })
	if err := l.Apply(ctx); err != nil {
		return err
	}
	Pause(ctx, d)
	l.mu.Lock()
	delete(l.providerFaults, node)
	l.mu.Unlock()
	return l.Apply(ctx)
}

// Cut disconnects a node for the duration d. It calls off to disconnect the node and on to
// reconnect it.
func (l *Links) Cut(ctx context.Context, d time.Duration, node int, off, on func() error) error {
	l.timeline.Change(func(m *history.Moment) { history.Count(m.Cut, node, 1) })
	defer l.timeline.Change(func(m *history.Moment) { history.Count(m.Cut, node, -1) })
	if err := off(); err != nil {
		return err
	}
	Pause(ctx, d)
	return on()
}

// Flap alternately disconnects and reconnects a node, for two seconds each, until d has passed.
func (l *Links) Flap(ctx context.Context, d time.Duration, node int, off, on func() error) error {
	const beat = 2 * time.Second
	for spent := time.Duration(0); spent < d; spent += 2 * beat {
		if err := l.Cut(ctx, beat, node, off, on); err != nil {
			return err
		}
		Pause(ctx, beat)
	}
	return nil
}
