//go:build chaos

package sim

import (
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/chaos/history"
)

// keyRecord collects the events of one key, from which its history.Trail is built. It refers to
// grants by pointer, because a grant has no name until its response has reached a node. The world's
// mutex guards it.
type keyRecord struct {
	w         *simWorld
	grants    []grantEvent
	arrivals  []arrivalEvent
	requests  []finishedRequest
	denials   []*history.Denial
	floors    []history.Floor
	deletes   []reportedDelete
	forgotten []history.Forgot // by a jump of a clock or a new secret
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

// finishedRequest is a request with its result.
type finishedRequest struct {
	*clientRequest
	finishedAt time.Duration
	err        error
	excused    bool
}

func (in *nodeInstance) holder() history.Holder { return history.Holder{Node: in.node.i, Life: in.n} }

// recordArrival records that a token has reached an instance in the given generation.
func (k *keyRecord) recordArrival(in *nodeInstance, g *tokenGrant, gen uint64) {
	if gen <= in.gens[g] {
		return
	}
	in.gens[g] = gen
	if !in.hasSecretOf(g) { // It serves only the requests that began with the earlier secret.
		k.forgotten = append(k.forgotten, history.Forgot{At: k.w.now(), Who: in.holder()})
	}
	k.arrivals = append(k.arrivals, arrivalEvent{k.w.now(), in, g, gen})
}

func (k *keyRecord) beginDenial(s *fakeArchive) *history.Denial {
	d := &history.Denial{Server: s.String(), From: k.w.now()}
	k.denials = append(k.denials, d)
	return d
}

// recordDelete records that an instance knows that all generations up to gen were deleted.
func (k *keyRecord) recordDelete(in *nodeInstance, gen uint64) {
	k.floors = append(k.floors, history.Floor{At: k.w.now(), Who: in.holder(), Gen: gen})
	k.w.events.add(in.String(), "knows that all of key %d up to generation %d were deleted", slices.Index(k.w.records, k), gen)
}

func (g *tokenGrant) name() string { return g.id.String() }

// buildTrail returns the Trail that checks the promises about rejected and deleted tokens.
func (k *keyRecord) buildTrail(key int) *history.Trail {
	t := &history.Trail{Tokens: make(map[string]history.Token), Floors: k.floors, Forgot: k.forgotten}
	for _, g := range k.w.idp.grants {
		if g.key == key {
			t.Tokens[g.name()] = history.Token{Soft: earliestRefreshAt(g), Sure: surelyValidUntil(g), Hard: usableUntil(g), Ended: g.revokedAt, Supplanted: g.supplanted}
		}
	}
	for _, v := range k.grants {
		t.Given = append(t.Given, history.Given{At: v.at, Who: v.in.holder(), Name: v.g.name()})
	}
	for _, c := range k.arrivals {
		t.Came = append(t.Came, history.Came{At: c.at, Who: c.in.holder(), Stamp: history.Stamp{Gen: c.gen, Name: c.g.name()}})
	}
	for _, d := range k.denials {
		t.Denials = append(t.Denials, *d)
	}
	for _, r := range k.requests {
		t.Requests = append(t.Requests, r.historyRequest())
	}
	return t
}

func (r finishedRequest) historyRequest() history.Request {
	out := history.Request{
		Node: r.in.node.i, Key: fmt.Sprint(r.key), Server: r.in.node.w.servers[r.key][r.to].String(),
		Data: true, Begun: r.startedAt, Over: r.finishedAt,
		Life: r.in.n, Once: r.nonReplayable, Excused: r.excused,
	}
	if r.err != nil {
		out.Failed = r.err.Error()
	}
	for _, s := range r.attempts {
		out.Sent = append(out.Sent, history.Send{At: s.at, Stamp: history.Stamp{Gen: s.gen, Name: s.g.name()}, Rejected: s.rejected, Own: s.denied, Ambiguous: s.ambiguous})
	}
	return out
}

// topologySnapshot says which node was in which component from a given time on.
type topologySnapshot struct {
	at        time.Duration
	component []int // by node; -1 if no node can reach it
	life      []int
}

// topologyHistory is the ground truth about which nodes could reach each other over time.
type topologyHistory struct {
	w       *simWorld
	moments []topologySnapshot
}

// recordSnapshot appends the current topology. The caller must hold the world's mutex.
func (h *topologyHistory) recordSnapshot() {
	m := topologySnapshot{at: h.w.now(), component: make([]int, len(h.w.nodes)), life: make([]int, len(h.w.nodes))}
	for i := range m.component {
		m.component[i] = -1
	}
	for i, n := range h.w.nodes {
		if m.life[i] = n.starts; m.component[i] >= 0 || !n.isReachable() {
			continue
		}
		for j := range h.w.componentOf(n.in) {
			m.component[j] = i
		}
	}
	if last := len(h.moments) - 1; last >= 0 && h.moments[last].at == m.at {
		h.moments = h.moments[:last]
	}
	h.moments = append(h.moments, m)
}

// Together implements history.Reach.
func (h *topologyHistory) Together(a, b history.Holder, from, to time.Duration) bool {
	first, _ := slices.BinarySearchFunc(h.moments, from, func(m topologySnapshot, at time.Duration) int {
		if m.at <= at {
			return -1
		}
		return 1
	})
	for _, m := range h.moments[max(first-1, 0):] {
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
func (h *topologyHistory) Calm(from, to time.Duration) bool {
	return !h.w.judge.networkOrNodeFaultBetween(from, to)
}

// trailBreaches returns the violations that the Trail of a key finds, by invariant.
func (w *simWorld) trailBreaches(key int) map[invariantName][]history.Breach {
	t := w.records[key].buildTrail(key)
	return map[invariantName][]history.Breach{
		unharmed: t.Unharmed(&w.topology), replaced: t.Replaced(&w.topology), deleted: t.Deleted(&w.topology), cooldown: t.CooldownViolations(&w.topology),
	}
}

// checkTrails records the violations found in the Trail of every key.
func (w *simWorld) checkTrails() {
	for k := range w.records {
		for invariant, breaches := range w.trailBreaches(k) {
			for _, b := range breaches {
				w.judge.addViolation(invariant, "%.3f s, key %d: %s", b.At.Seconds(), k, b.Text)
			}
		}
	}
}

// countLostUploads counts the uploads that were rejected and could not be replayed.
func (w *simWorld) countLostUploads() (n int) {
	for k, record := range w.records {
		n += len(record.buildTrail(k).Lost())
	}
	return n
}

// endSharingOfFloors records that an instance can no longer pass on its floors of earlier secrets, and so
// cannot complete those deletes.
func (k *keyRecord) endSharingOfFloors(in *nodeInstance, current clientSecret) {
	for i, floor := range k.floors {
		isOfEarlierSecret := floor.Gen < current.order(1)
		if floor.Who == in.holder() && isOfEarlierSecret && floor.SharedUntil == 0 {
			k.floors[i].SharedUntil = k.w.now()
		}
	}
}
