//go:build chaos

package processes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/idptest"
)

// faultPlan is one scheduled fault.
type faultPlan struct {
	kind     faultKind
	after    time.Duration // start time, counted from the start of the storm
	duration time.Duration
	node     int    // the target node
	leader   bool   // target the current leader of key instead of node
	key      string // the key that the fault concerns
	side     []bool // each node's side in a partition
	percent  int    // packet loss rate; some faults also use it to pick a second target
}

// faultKind describes a kind of fault and how to inject it.
type faultKind struct {
	name        string
	weight      int
	minDuration time.Duration
	maxDuration time.Duration
	needsNet    bool
	inject      func(s *faultInjector, ctx context.Context, p faultPlan) error
}

// faultKinds returns the faults of nodes, network and provider. The weights make common faults
// frequent.
func faultKinds() []faultKind {
	const s = time.Second
	return []faultKind{
		{"kill -9", 6, s / 2, 5 * s, false, (*faultInjector).killNode},
		{"stop and continue", 6, s, 15 * s, false, (*faultInjector).freezeNode},
		{"graceful restart", 4, 0, 2 * s, false, (*faultInjector).restartNode},
		{"rolling restart", 1, 0, 0, false, (*faultInjector).rollingRestart},
		{"restart of all at once", 1, 0, 0, false, (*faultInjector).restartAll},
		{"cable pulled", 4, s, 10 * s, true, (*faultInjector).unplugCable},
		{"interface down", 3, s, 10 * s, true, (*faultInjector).disableInterface},
		{"link flapping 2 s / 2 s", 2, 8 * s, 12 * s, true, (*faultInjector).flapLink},
		{"partition", 4, 3 * s, 15 * s, true, (*faultInjector).partitionFleet},
		{"one-way drop", 4, 2 * s, 12 * s, true, (*faultInjector).dropOneDirection},
		{"packet loss 1-30%", 4, 3 * s, 12 * s, true, (*faultInjector).losePackets},
		{"packets to the provider dropped", 4, 3 * s, 15 * s, true, (*faultInjector).dropProviderTraffic},
		{"connections to the provider reset", 4, 3 * s, 15 * s, true, (*faultInjector).resetProviderTraffic},
		{"provider refuses one or two nodes", 3, 15 * s, 25 * s, true, (*faultInjector).refuseNodes},
		{"provider slow", 3, 3 * s, 8 * s, false, (*faultInjector).providerSlow},
		{"provider 429", 2, 2 * s, 5 * s, false, (*faultInjector).providerThrottles},
		{"provider 503", 2, 2 * s, 5 * s, false, (*faultInjector).providerUnavailable},
		{"provider resets", 2, 2 * s, 5 * s, false, (*faultInjector).providerResets},
		{"provider down", 2, 2 * s, 6 * s, false, (*faultInjector).stopProviderListening},
		{"token revoked", 5, 0, 0, false, (*faultInjector).revokeTokens},
	}
}

// newDeck returns a deck of all fault kinds. Network faults are included only if real is set, which
// means that namespaces are available.
func newDeck(rng *rand.Rand, hasNamespaces bool) *storm.Deck[faultKind] {
	all := slices.Concat(faultKinds(), rejectionFaultKinds())
	all = slices.DeleteFunc(all, func(k faultKind) bool { return k.needsNet && !hasNamespaces })
	return storm.NewDeck(rng, all, func(k faultKind) int { return k.weight })
}

// drawSchedule draws the n faults of one storm.
func drawSchedule(rng *rand.Rand, d *storm.Deck[faultKind], n, nodes int, keys []string) []faultPlan {
	plans := make([]faultPlan, n)
	for i := range plans {
		k := d.Deal()
		p := faultPlan{
			kind: k, node: rng.IntN(nodes), leader: rng.IntN(2) == 0, key: keys[rng.IntN(len(keys))],
			after: storm.Between(rng, 0, stormLength), duration: storm.Between(rng, k.minDuration, k.maxDuration),
			percent: 1 + rng.IntN(30), side: make([]bool, nodes),
		}
		for n := range p.side {
			p.side[n] = rng.IntN(2) == 0
		}
		p.side[p.node], p.side[(p.node+1)%nodes] = true, false // neither side is empty
		plans[i] = p
	}
	return plans
}

// String implements fmt.Stringer.
func (p faultPlan) String() string {
	who := "node " + strconv.Itoa(p.node)
	if p.leader {
		who = "the leader of " + p.key
	}
	return fmt.Sprintf("%s (%s, %v)", p.kind.name, who, p.duration.Round(time.Millisecond))
}

// targetNode returns the node that a fault applies to. If the plan targets the leader, it relies on
// one node's view, which may be wrong.
func (fi *faultInjector) targetNode(ctx context.Context, p faultPlan) int {
	if !p.leader {
		return p.node
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	v, err := fi.w.nodes[p.node].getClusterView(ctx)
	for _, l := range v.Leaders {
		if n, parseErr := strconv.Atoi(l.Leader[min(1, len(l.Leader)):]); err == nil && parseErr == nil && l.Server == p.key {
			return n
		}
	}
	return p.node
}

// withReservedNode calls f with a node that no other fault is using.
func (fi *faultInjector) withReservedNode(ctx context.Context, p faultPlan, f func(n *nodeProcess) error) error {
	return fi.Hold(fi.targetNode(ctx, p), len(fi.w.nodes), func(i int) error { return f(fi.w.nodes[i]) })
}

func (fi *faultInjector) killNode(ctx context.Context, p faultPlan) error {
	return fi.withReservedNode(ctx, p, func(n *nodeProcess) error {
		n.kill()
		storm.Pause(ctx, p.duration)
		return n.start(fi.w.ctx)
	})
}

func (fi *faultInjector) freezeNode(ctx context.Context, p faultPlan) error {
	return fi.withReservedNode(ctx, p, func(n *nodeProcess) error {
		if err := n.freeze(); err != nil {
			return err
		}
		storm.Pause(ctx, p.duration)
		return n.thaw()
	})
}

func (fi *faultInjector) restartNode(ctx context.Context, p faultPlan) error {
	return fi.withReservedNode(ctx, p, func(n *nodeProcess) error {
		if err := n.stopGracefully(); err != nil {
			return err
		}
		storm.Pause(ctx, p.duration)
		return n.start(fi.w.ctx)
	})
}

// rollingRestart restarts, one by one, every node that no other fault is using.
func (fi *faultInjector) rollingRestart(ctx context.Context, p faultPlan) error {
	p.leader = false
	for i := range fi.w.nodes {
		p.node = i
		if fi.w.timeline.Current().Running[i] {
			continue
		}
		if err := fi.restartNode(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// restartAll stops every free node before it starts any of them again.
func (fi *faultInjector) restartAll(_ context.Context, p faultPlan) error {
	var reserved []*nodeProcess
	for range fi.w.nodes {
		i, free, ok := fi.Take(p.node, len(fi.w.nodes))
		if !ok {
			break
		}
		defer free()
		reserved = append(reserved, fi.w.nodes[i])
	}
	if len(reserved) == 0 {
		return storm.ErrBusy
	}
	if err := forEachNode(reserved, func(n *nodeProcess) error { return n.stopGracefully() }); err != nil {
		return err
	}
	return forEachNode(reserved, func(n *nodeProcess) error { return n.start(fi.w.ctx) })
}

// adjustLinkDownCount adds delta to the number of faults that want a bridge port or an interface down. The
// device is up only while that number is zero.
func (fi *faultInjector) adjustLinkDownCount(at netLocation, device string, delta int) error {
	fi.linkMu.Lock()
	defer fi.linkMu.Unlock()
	id := at.name + device
	if fi.downCounts[id] += delta; fi.downCounts[id] > 0 {
		return at.runIP("link set " + device + " down")
	}
	return at.runIP("link set " + device + " up")
}

// linkAdjuster returns a function that calls adjustLinkDownCount.
func (fi *faultInjector) linkAdjuster(at netLocation, device string, delta int) func() error {
	return func() error { return fi.adjustLinkDownCount(at, device, delta) }
}

func (fi *faultInjector) unplugCable(ctx context.Context, p faultPlan) error {
	hub, port := fi.w.net.hub, fi.w.nodes[p.node].place.port
	return fi.links.Cut(ctx, p.duration, p.node, fi.linkAdjuster(hub, port, 1), fi.linkAdjuster(hub, port, -1))
}

func (fi *faultInjector) disableInterface(ctx context.Context, p faultPlan) error {
	at := fi.w.nodes[p.node].place
	return fi.links.Cut(ctx, p.duration, p.node, fi.linkAdjuster(at, "eth0", 1), fi.linkAdjuster(at, "eth0", -1))
}

func (fi *faultInjector) flapLink(ctx context.Context, p faultPlan) error {
	hub, port := fi.w.net.hub, fi.w.nodes[p.node].place.port
	return fi.links.Flap(ctx, p.duration, p.node, fi.linkAdjuster(hub, port, 1), fi.linkAdjuster(hub, port, -1))
}

// applyFilters sets every node's packet filter for the active faults.
func (w *testWorld) applyFilters(_ context.Context, wanted storm.Wanted) error {
	return forEachNode(w.nodes, func(n *nodeProcess) error {
		var rules []string
		for pair := range wanted.Blocked {
			if pair[1] == n.number {
				rules = append(rules, "-A INPUT -s "+w.nodes[pair[0]].place.addr+" -j DROP")
			}
		}
		if percent := wanted.Lost[n.number]; percent > 0 {
			chance := fmt.Sprintf(" -m statistic --mode random --probability %.2f -j DROP", float64(min(percent, 100))/100)
			rules = append(rules, "-A INPUT -i eth0"+chance, "-A OUTPUT -o eth0"+chance)
		}
		to := "-A OUTPUT -p tcp -d " + w.services.issuer.location.addr + " --dport " + w.services.issuer.port
		switch wanted.NoWay[n.number] {
		case storm.Swallow:
			rules = append(rules, to+" -j DROP")
		case storm.Reset: // PSH marks a packet with data, so the connection is already open
			rules = append(rules, to+" --tcp-flags PSH PSH -j REJECT --reject-with tcp-reset")
		}
		return n.place.setFilter(rules)
	})
}

// nodePairs returns the ordered pairs of nodes for which blocked is true.
func (fi *faultInjector) nodePairs(blocked func(from, to int) bool) (pairs [][2]int) {
	for from := range fi.w.nodes {
		for to := range fi.w.nodes {
			if from != to && blocked(from, to) {
				pairs = append(pairs, [2]int{from, to})
			}
		}
	}
	return pairs
}

func (fi *faultInjector) partitionFleet(ctx context.Context, p faultPlan) error {
	return fi.links.Drop(ctx, p.duration, fi.nodePairs(func(from, to int) bool { return p.side[from] != p.side[to] })...)
}

func (fi *faultInjector) dropOneDirection(ctx context.Context, p faultPlan) error {
	to := (p.node + 1 + p.percent%(len(fi.w.nodes)-1)) % len(fi.w.nodes)
	return fi.links.Drop(ctx, p.duration, [2]int{p.node, to})
}

func (fi *faultInjector) losePackets(ctx context.Context, p faultPlan) error {
	return fi.links.Loss(ctx, p.duration, p.node, p.percent)
}

func (fi *faultInjector) dropProviderTraffic(ctx context.Context, p faultPlan) error {
	return fi.links.Spoil(ctx, p.duration, fi.targetNode(ctx, p), storm.Swallow)
}

func (fi *faultInjector) resetProviderTraffic(ctx context.Context, p faultPlan) error {
	return fi.links.Spoil(ctx, p.duration, fi.targetNode(ctx, p), storm.Reset)
}

// refuseNodes makes the provider refuse the addresses of one or two nodes. One of them leads the key
// "brief", which is renewed during the fault.
func (fi *faultInjector) refuseNodes(ctx context.Context, p faultPlan) error {
	if !fi.refusalMu.TryLock() {
		return storm.ErrBusy
	}
	defer fi.refusalMu.Unlock()
	p.leader = true
	p.key = "brief"
	first := fi.targetNode(ctx, p)
	hosts := []string{fi.w.nodes[first].place.addr}
	if p.percent%2 == 0 {
		hosts = append(hosts, fi.w.nodes[(first+1)%len(fi.w.nodes)].place.addr)
	}
	fi.w.services.refuseHosts(hosts...)
	defer fi.w.services.refuseHosts()
	storm.Pause(ctx, p.duration)
	return nil
}

// scriptProvider makes the provider give the response a for the duration of the fault.
func (fi *faultInjector) scriptProvider(ctx context.Context, p faultPlan, a idptest.Response) error {
	set := func(a idptest.Response) func() error {
		return func() error { fi.w.services.setProviderAnswer(a); return nil }
	}
	return fi.Provider(ctx, p.duration, set(a), set(idptest.Response{}))
}

func (fi *faultInjector) providerSlow(ctx context.Context, p faultPlan) error {
	return fi.scriptProvider(ctx, p, idptest.Response{Delay: p.duration / 2})
}

func (fi *faultInjector) providerThrottles(ctx context.Context, p faultPlan) error {
	return fi.scriptProvider(ctx, p, idptest.Response{Kind: idptest.Throttle, RetryAfter: "3"})
}

func (fi *faultInjector) providerUnavailable(ctx context.Context, p faultPlan) error {
	return fi.scriptProvider(ctx, p, idptest.Response{Kind: idptest.Refuse, Status: 503, Error: "temporarily_unavailable"})
}

func (fi *faultInjector) providerResets(ctx context.Context, p faultPlan) error {
	return fi.scriptProvider(ctx, p, idptest.Response{Kind: idptest.Reset})
}

func (fi *faultInjector) stopProviderListening(ctx context.Context, p faultPlan) error {
	return fi.Provider(ctx, p.duration, func() error { fi.w.services.issuer.stop(); return nil }, func() error { return fi.w.services.issuer.start(fi.w.ctx) })
}

// minRevokeInterval is the shortest time between two revocations of a key. If they were closer
// together, the fleet's replacement cooldown would correctly delay the second new token
// (protocol.md, Rejected tokens).
const minRevokeInterval = 45 * time.Second

func (fi *faultInjector) revokeTokens(_ context.Context, p faultPlan) error {
	fi.revokeMu.Lock()
	defer fi.revokeMu.Unlock()
	if at, before := fi.revokedAt[p.key]; before && fi.w.timeline.Now()-at < minRevokeInterval {
		return storm.ErrBusy
	}
	fi.revokedAt[p.key] = fi.w.timeline.Now()
	fi.w.services.revokeKey(p.key)
	return nil
}
