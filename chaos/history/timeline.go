package history

import (
	"maps"
	"slices"
	"sort"
	"sync"
	"time"
)

// Moment is the state of the nodes, the network and the provider from the time At until the next
// Moment.
type Moment struct {
	At      time.Duration
	Life    []int          // incarnation number of each node; 0 if the node is down or paused
	Cut     map[int]int    // disconnected nodes, with the number of faults that disconnect them
	Blocked map[[2]int]int // pairs (from, to) whose packets are dropped
	Lossy   map[int]int    // nodes that lose packets
	NoWay   map[int]int    // nodes whose traffic to the provider is disturbed
	IdP     int            // number of active provider faults
	Secrets int            // number of client secret rotations in progress
	Running map[int]bool   // nodes whose process is reserved by a fault

	shares func(a, b int) bool
}

// Timeline is the ground truth of a run: the sequence of its Moments. A fault is recorded before it
// is applied, and its end is recorded after it has been undone.
type Timeline struct {
	start time.Time

	mu      sync.Mutex
	moments []Moment
}

// NewTimeline starts the timeline of a run with the given number of nodes, none of which runs yet.
// Two connected nodes are in one component if shares returns true for them, or if shares is nil. If
// the nodes share tokens through Redis, count Redis as one more node and let the others share only
// with it.
func NewTimeline(nodes int, shares func(a, b int) bool) *Timeline {
	if shares == nil {
		shares = func(int, int) bool { return true }
	}
	return &Timeline{start: time.Now(), moments: []Moment{{
		Life: make([]int, nodes), Cut: map[int]int{}, Blocked: map[[2]int]int{}, Lossy: map[int]int{}, NoWay: map[int]int{}, Running: map[int]bool{},
		shares: shares,
	}}}
}

// Now returns the time since the run began.
func (t *Timeline) Now() time.Duration { return t.When(time.Now()) }

// When converts a wall-clock time to the time since the run began.
func (t *Timeline) When(at time.Time) time.Duration { return at.Sub(t.start) }

// Change appends a copy of the last moment, modified by f.
func (t *Timeline) Change(f func(m *Moment)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := t.moments[len(t.moments)-1]
	next := Moment{
		At: t.Now(), Life: slices.Clone(last.Life), Cut: maps.Clone(last.Cut), Blocked: maps.Clone(last.Blocked),
		Lossy: maps.Clone(last.Lossy), NoWay: maps.Clone(last.NoWay), IdP: last.IdP, Secrets: last.Secrets, Running: maps.Clone(last.Running), shares: last.shares,
	}
	f(&next)
	t.moments = append(t.moments, next)
}

// Current returns the latest moment. The caller must not modify it.
func (t *Timeline) Current() Moment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.moments[len(t.moments)-1]
}

// During returns the moments that overlap a span of time.
func (t *Timeline) During(from, to time.Duration) []Moment {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := sort.Search(len(t.moments), func(i int) bool { return t.moments[i].At > from })
	last := sort.Search(len(t.moments), func(i int) bool { return t.moments[i].At > to })
	return t.moments[max(first-1, 0):max(last, 1)]
}

// At returns the moment that is in effect at the given time.
func (t *Timeline) At(when time.Duration) Moment { return t.During(when, when)[0] }

// Linked reports whether two nodes can exchange packets in both directions.
func (m Moment) Linked(a, b int) bool {
	return m.Life[a] != 0 && m.Life[b] != 0 && m.Cut[a] == 0 && m.Cut[b] == 0 &&
		m.Blocked[[2]int{a, b}] == 0 && m.Blocked[[2]int{b, a}] == 0
}

// Component returns the nodes connected with n, including n itself. It returns nil if n is not
// running.
func (m Moment) Component(n int) map[int]bool {
	if m.Life[n] == 0 {
		return nil
	}
	seen, todo := map[int]bool{n: true}, []int{n}
	for len(todo) > 0 {
		a := todo[0]
		todo = todo[1:]
		for b := range m.Life {
			if !seen[b] && m.shares(a, b) && m.Linked(a, b) {
				seen[b] = true
				todo = append(todo, b)
			}
		}
	}
	return seen
}

// Disturbed reports whether the node is disconnected or loses packets.
func (m Moment) Disturbed(n int) bool {
	return m.Cut[n] > 0 || m.Lossy[n] > 0
}

// Calm reports whether all nodes run and no fault is active.
func (m Moment) Calm() bool {
	return len(m.Cut)+len(m.Blocked)+len(m.Lossy)+len(m.NoWay)+len(m.Running)+m.IdP == 0 && !slices.Contains(m.Life, 0)
}

// Count adds delta to a map entry and removes the entry if it reaches zero.
func Count[K comparable](m map[K]int, key K, delta int) {
	if m[key] += delta; m[key] == 0 {
		delete(m, key)
	}
}

// canReachProvider reports whether a token request can be made for node: by the node itself or, if
// only its own connection to the provider is disturbed, by another node of its component.
func (m Moment) canReachProvider(node int, component map[int]bool) bool {
	if m.Cut[node] > 0 || m.NoWay[node] == 0 {
		return m.Cut[node] == 0
	}
	for n := range component {
		if n < len(m.Life) && m.Life[n] > 0 && m.Cut[n] == 0 && m.NoWay[n] == 0 {
			return true
		}
	}
	return false
}
