//go:build chaos

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/memnet"
)

// fleetOptions describes one simulated fleet.
type fleetOptions struct {
	seed            uint64
	nodes           int
	keys            int
	lifetime        time.Duration // lifetime of a token
	latency         time.Duration // response time of the provider
	delay           time.Duration // one-way network delay between any two nodes
	requestInterval time.Duration // mean time between two requests of one node for one key
	uploadShare     float64       // the share of requests whose bodies cannot be replayed
	skew            bool          // every clock is wrong, by up to ten minutes
	seedPeers       int           // number of nodes in the configured peer list; 0 means 3
	faultKinds      []faultKind   // what a random run picks from
}

func (o fleetOptions) String() string {
	return fmt.Sprintf("seed %d: %d nodes, %d keys, life %v, provider %v, delay %v, skew %v", o.seed, o.nodes, o.keys, o.lifetime, o.latency, o.delay, o.skew)
}

// simWorld is one simulation: the fleet and its surroundings. One mutex guards all mutable state,
// and it is never held while virtual time passes.
type simWorld struct {
	o      fleetOptions
	t      *testing.T // the test outside the synctest bubble
	rng    *rand.Rand // used only by the scenario, which runs in one goroutine
	began  time.Time
	net    *memnet.Net
	events *eventLog
	nodes  []*simNode
	over   bool // the bubble has ended, and virtual time with it

	secrets sync.Map // the clientSecret of each cache key

	mu        sync.Mutex
	servers   [][serversPerKey]*fakeArchive // by key
	records   []*keyRecord                  // by key
	topology  topologyHistory
	links     linkTable
	idp       fakeProvider
	judge     invariantChecker
	faults    []*fault
	isClosing bool
	tasks     sync.WaitGroup // requests and shutdowns in progress
}

// simulate runs play in a synctest bubble and lets the fleet converge. It then runs the additional
// checks and reports all violations.
func simulate(t *testing.T, o fleetOptions, play func(w *simWorld), checks ...func(w *simWorld)) *simWorld {
	t.Helper()
	w := &simWorld{o: o, t: t, events: newEventLog()}
	synctest.Test(t, func(*testing.T) {
		w.startFleet()
		play(w)
		w.endFaultsAndConverge()
		w.close()
	})
	w.over = true
	for _, v := range checks {
		v(w)
	}
	w.reportViolations()
	return w
}

func (w *simWorld) startFleet() {
	w.began = time.Now()
	w.rng = rand.New(rand.NewPCG(w.o.seed, 1)) //nolint:gosec // runs must be reproducible
	w.net = memnet.New(w.o.seed + 1)
	w.events.began = w.began
	w.links, w.topology = newLinkTable(w), topologyHistory{w: w}
	for k := range w.o.keys {
		w.servers = append(w.servers, [serversPerKey]*fakeArchive{{key: k}, {key: k, n: 1}})
		w.records = append(w.records, &keyRecord{w: w})
		w.registerSecret(clientSecret{key: k})
	}
	w.idp = fakeProvider{latency: w.o.latency, byToken: make(map[string]*tokenGrant), blocked: make(map[int]int), connectDelay: make(map[int]time.Duration), blockMode: make(map[int]blockingMode), reachableSince: make(map[int]time.Duration)}
	w.idp.refusedSecrets = make(map[clientSecret]bool)
	w.judge = newInvariantChecker(w)
	w.events.add("", "%v", w.o)
	for i := range w.o.nodes {
		w.nodes = append(w.nodes, newNode(w, i))
	}
	w.links.apply()
	for _, n := range w.nodes {
		n.start()
	}
}

// now returns the virtual time since the start, without clock skew.
func (w *simWorld) now() time.Duration { return time.Since(w.began) }

func addrOf(i int) string { return fmt.Sprintf("10.0.%d.%d", i/200, i%200+1) }

// seedAddresses returns the peer list that every node is configured with.
func (w *simWorld) seedAddresses() (list []string) {
	n := w.o.seedPeers
	if n == 0 {
		n = 3
	}
	for i := range min(n, w.o.nodes) {
		list = append(list, addrOf(i))
	}
	return list
}

// runningInstances returns the instances that are running, including paused ones.
func (w *simWorld) runningInstances() (out []*nodeInstance) {
	for _, n := range w.nodes {
		if in := n.runningInstance(); in != nil {
			out = append(out, in)
		}
	}
	return out
}

// leaderOrder returns the running instances in the hash-ring order in which they lead key k.
func (w *simWorld) leaderOrder(k int) (out []*nodeInstance) {
	up := w.runningInstances()
	if len(up) == 0 {
		return nil
	}
	for _, m := range up[0].cluster.Order(up[0].cacheKey(k)) {
		for _, in := range up {
			if in.cluster.Self().ID == m.ID {
				out = append(out, in)
			}
		}
	}
	return out
}

// convergeWithin is how long a fleet may take to converge after the last fault.
const convergeWithin = 30 * time.Second

// endFaultsAndConverge ends every fault and checks that the fleet converges.
func (w *simWorld) endFaultsAndConverge() {
	w.endFaults()
	w.awaitConvergence()
}

// awaitConvergence waits until all nodes see the same members and hold the same entry for each key.
// It records a violation if that takes too long.
func (w *simWorld) awaitConvergence() {
	var err error
	for spent := time.Duration(0); spent <= convergeWithin; spent += 500 * time.Millisecond {
		if err = w.checkConverged(); err == nil {
			return
		}
		time.Sleep(500 * time.Millisecond)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.judge.addViolation(converged, "after %v: %v", convergeWithin, err)
}

func (w *simWorld) checkConverged() error {
	up := w.runningInstances()
	for _, in := range up {
		if got := len(in.cluster.Members()); got != len(up) {
			return fmt.Errorf("%s sees %d of %d", in, got, len(up))
		}
	}
	for k := range w.o.keys {
		var first string
		for _, in := range up {
			e, err := in.gossip.Get(context.Background(), in.cacheKey(k))
			if err != nil {
				continue
			}
			if id := e.ID.String(); first == "" {
				first = id
			} else if id != first {
				return fmt.Errorf("%s holds another entry of key %d", in, k)
			}
		}
	}
	return nil
}

// close stops the fleet. It then lets virtual time pass, because memberlist's goroutines outlive
// its shutdown.
func (w *simWorld) close() {
	w.mu.Lock()
	w.isClosing = true
	w.mu.Unlock()
	for _, in := range w.runningInstances() {
		in.node.stop(leave)
	}
	w.tasks.Wait()
	time.Sleep(15 * time.Second)
}

// reportViolations runs the final checks and fails the test if there are violations.
func (w *simWorld) reportViolations() {
	w.t.Helper()
	w.judge.attributeExtras()
	w.judge.checkRegressions()
	w.checkTrails()
	if w.events.tokenInLogs() {
		w.judge.addViolation(secret, "a token is in a log")
	}
	if len(w.judge.violations) == 0 {
		return
	}
	w.t.Errorf("%v\n%s", w.o, w.events.writeFile(w.o.seed))
	for i, v := range w.judge.violations {
		if i == 10 {
			w.t.Errorf("and %d more", len(w.judge.violations)-i)
			break
		}
		w.t.Errorf("VIOLATION %s", v)
	}
}
