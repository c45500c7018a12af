//go:build chaos

package sim

import (
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/chaos/history"
)

// keyRecord are the trail of one key, taken down as it happens: with grants, whose
// names are not known before their answer has come to somebody. The world's mutex
// guards them.
type keyRecord struct {
	w          *simWorld
	grants     []grantEvent
	arrivals   []arrivalEvent
	requests   []finishedRequest
	denials    []*history.Denial
	floors     []history.Floor
	clockJumps []history.Forgot
}

type grantEvent struct {
	at time.Duration
	in *nodeInstance
	g  *tokenGrant
}

type arrivalEvent struct {
	at  time.Duration
	in  *nodeInstance
	g   *tokenGrant
	gen uint64
}

// finishedRequest is a get that has ended.
type finishedRequest struct {
	*clientRequest
	finishedAt time.Duration
	err        error
	excused    bool
}

func (in *nodeInstance) holder() history.Holder { return history.Holder{Node: in.node.i, Life: in.n} }

// came notes that an acquisition came to an instance.
func (n *keyRecord) recordArrival(in *nodeInstance, g *tokenGrant, gen uint64) {
	if gen <= in.gens[g] {
		return
	}
	in.gens[g] = gen
	n.arrivals = append(n.arrivals, arrivalEvent{n.w.now(), in, g, gen})
}

func (n *keyRecord) beginDenial(s *fakeArchive) *history.Denial {
	d := &history.Denial{Server: s.String(), From: n.w.now()}
	n.denials = append(n.denials, d)
	return d
}

// recordDelete notes that an instance knows that what it holds, and all before that,
// was deleted.
func (n *keyRecord) recordDelete(in *nodeInstance, gen uint64) {
	n.floors = append(n.floors, history.Floor{At: n.w.now(), Who: in.holder(), Gen: gen})
	n.w.events.add(in.String(), "knows that all of key %d up to generation %d were deleted", slices.Index(n.w.records, n), gen)
}

func (g *tokenGrant) name() string { return g.id.String() }

// buildTrail is what the promises about refused and deleted tokens are judged by.
func (n *keyRecord) buildTrail(key int) *history.Trail {
	t := &history.Trail{Tokens: make(map[string]history.Token), Floors: n.floors, Forgot: n.clockJumps}
	for _, g := range n.w.idp.grants {
		if g.key == key {
			t.Tokens[g.name()] = history.Token{Soft: earliestRefreshAt(g), Sure: surelyValidUntil(g), Hard: usableUntil(g), Ended: g.revokedAt, Supplanted: g.supplanted}
		}
	}
	for _, v := range n.grants {
		t.Given = append(t.Given, history.Given{At: v.at, Who: v.in.holder(), Name: v.g.name()})
	}
	for _, c := range n.arrivals {
		t.Came = append(t.Came, history.Came{At: c.at, Who: c.in.holder(), Stamp: history.Stamp{Gen: c.gen, Name: c.g.name()}})
	}
	for _, d := range n.denials {
		t.Denials = append(t.Denials, *d)
	}
	for _, r := range n.requests {
		t.Requests = append(t.Requests, r.historyRequest())
	}
	return t
}

func (r finishedRequest) historyRequest() history.Request {
	out := history.Request{
		Op: history.Op{
			Node: r.in.node.i, Key: fmt.Sprint(r.key), Server: r.in.node.w.servers[r.key][r.to].String(),
			Data: true, Begun: r.startedAt, Over: r.finishedAt,
		},
		Life: r.in.n, Once: r.nonReplayable, Excused: r.excused,
	}
	if r.err != nil {
		out.Failed = r.err.Error()
	}
	for _, s := range r.attempts {
		out.Sent = append(out.Sent, history.Send{At: s.at, Stamp: history.Stamp{Gen: s.gen, Name: s.g.name()}, Refused: s.rejected, Own: s.denied, Doubts: s.ambiguous})
	}
	return out
}

// topologySnapshot is who was in which component from an instant on.
type topologySnapshot struct {
	at        time.Duration
	component []int // by node; -1: out of reach of everybody
	life      []int
}

// topologyHistory is the truth about who could reach whom, moment by moment.
type topologyHistory struct {
	w       *simWorld
	moments []topologySnapshot
}

// recordSnapshot adds the present moment. The caller holds the world's mutex.
func (r *topologyHistory) recordSnapshot() {
	m := topologySnapshot{at: r.w.now(), component: make([]int, len(r.w.nodes)), life: make([]int, len(r.w.nodes))}
	for i := range m.component {
		m.component[i] = -1
	}
	for i, n := range r.w.nodes {
		if m.life[i] = n.starts; m.component[i] >= 0 || !n.isReachable() {
			continue
		}
		for j := range r.w.componentOf(n.in) {
			m.component[j] = i
		}
	}
	if last := len(r.moments) - 1; last >= 0 && r.moments[last].at == m.at {
		r.moments = r.moments[:last]
	}
	r.moments = append(r.moments, m)
}

// Together implements history.Reach.
func (r *topologyHistory) Together(a, b history.Holder, from, to time.Duration) bool {
	first, _ := slices.BinarySearchFunc(r.moments, from, func(m topologySnapshot, at time.Duration) int {
		if m.at <= at {
			return -1
		}
		return 1
	})
	for _, m := range r.moments[max(first-1, 0):] {
		if m.at > to {
			break
		}
		if m.life[a.Node] != a.Life || m.life[b.Node] != b.Life || m.component[a.Node] < 0 || m.component[a.Node] != m.component[b.Node] {
			return false
		}
	}
	return true
}

// Calm implements history.Reach.
func (r *topologyHistory) Calm(from, to time.Duration) bool {
	return !r.w.judge.fleetFaultBetween(from, to)
}

// trailBreaches returns the broken ones of those that a trail is judged by.
func (w *simWorld) trailBreaches(key int) map[invariantName][]history.Breach {
	t := w.records[key].buildTrail(key)
	return map[invariantName][]history.Breach{
		unharmed: t.Unharmed(&w.topology), replaced: t.Replaced(&w.topology), deleted: t.Deleted(&w.topology), unpaced: t.Unpaced(&w.topology),
	}
}

// checkTrails holds every trail against the promises, but for some.
func (w *simWorld) checkTrails(except ...invariantName) {
	for k := range w.records {
		for what, breaches := range w.trailBreaches(k) {
			for _, b := range breaches {
				if slices.Contains(except, what) {
					continue
				}
				w.judge.addViolation(what, "%.3f s, key %d: %s", b.At.Seconds(), k, b.Text)
			}
		}
	}
}

// countLostUploads counts the uploads that were refused and could not be sent again.
func (w *simWorld) countLostUploads() (n int) {
	for k, notes := range w.records {
		n += len(notes.buildTrail(k).Lost())
	}
	return n
}
