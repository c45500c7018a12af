//go:build chaos

package sim

import (
	"slices"
	"time"
)

// linkFault is the effect of one fault on some directed links of the network.
type linkFault struct {
	affects func(from, to int) bool
	cut     bool
	loss    float64
	delay   time.Duration
}

// linkState is the combined effect of all faults on one directed link.
type linkState struct {
	cut   bool
	loss  float64
	delay time.Duration
}

// linkTable applies faults to the network. Faults overlap, so the state of each link is computed
// from all active faults.
type linkTable struct {
	w       *simWorld
	active  []*linkFault
	current map[[2]int]linkState
}

func newLinkTable(w *simWorld) linkTable { return linkTable{w: w, current: make(map[[2]int]linkState)} }

// add activates a fault and returns a function that ends it.
func (l *linkTable) add(f *linkFault) (undo func()) {
	l.w.mu.Lock()
	l.active = append(l.active, f)
	l.w.mu.Unlock()
	l.apply()
	return func() {
		l.w.mu.Lock()
		l.active = slices.DeleteFunc(l.active, func(o *linkFault) bool { return o == f })
		l.w.mu.Unlock()
		l.apply()
	}
}

func (l *linkTable) wantedState(from, to int) linkState {
	s := linkState{delay: l.w.o.delay}
	for _, f := range l.active {
		if f.affects(from, to) {
			s.cut = s.cut || f.cut
			s.loss = max(s.loss, f.loss)
			s.delay += f.delay
		}
	}
	return s
}

// apply updates every link to match the active faults.
func (l *linkTable) apply() {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	for i := range l.w.o.nodes {
		for j := range l.w.o.nodes {
			if i != j {
				l.updateLink(i, j)
			}
		}
	}
	l.w.judge.recordTopologyChange()
}

func (l *linkTable) updateLink(i, j int) {
	old, now := l.current[[2]int{i, j}], l.wantedState(i, j)
	if old == now {
		return
	}
	l.current[[2]int{i, j}] = now
	from, to, net := addrOf(i), addrOf(j), l.w.net
	if old.cut != now.cut {
		if now.cut {
			net.Cut(from, to)
		} else {
			net.Join(from, to)
		}
	}
	if old.loss != now.loss {
		net.SetLoss(from, to, now.loss)
	}
	if old.delay != now.delay {
		net.SetDelay(from, to, now.delay)
	}
}

// componentOf returns the nodes that an instance can really reach in both directions, directly or
// through other nodes, including its own node. The caller must hold the world's mutex.
func (w *simWorld) componentOf(in *nodeInstance) map[int]bool {
	seen := map[int]bool{in.node.i: true}
	for todo := []int{in.node.i}; len(todo) > 0; todo = todo[1:] {
		for _, n := range w.nodes {
			if !seen[n.i] && n.isReachable() && w.isLinked(todo[0], n.i) {
				seen[n.i] = true
				todo = append(todo, n.i)
			}
		}
	}
	return seen
}

func (w *simWorld) isLinked(i, j int) bool {
	return !w.links.current[[2]int{i, j}].cut && !w.links.current[[2]int{j, i}].cut
}

// longestRoundTrip returns the longest round trip between an instance and any node. The caller must
// hold the world's mutex.
func (w *simWorld) longestRoundTrip(in *nodeInstance) (longest time.Duration) {
	for i := range w.nodes {
		there, back := w.links.current[[2]int{in.node.i, i}], w.links.current[[2]int{i, in.node.i}]
		longest = max(longest, there.delay+back.delay)
	}
	return longest
}

// componentID identifies a component by its lowest node number.
func componentID(component map[int]bool) int {
	first := -1
	for i := range component {
		if first < 0 || i < first {
			first = i
		}
	}
	return first
}
