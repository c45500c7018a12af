//go:build chaos

package sim

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/internal/testkit/memnet"
)

// fleetOptions describe one simulated fleet.
type fleetOptions struct {
	seed            uint64
	nodes           int
	keys            int
	lifetime        time.Duration // of a token
	latency         time.Duration // of the provider
	delay           time.Duration // one way, between any two nodes
	requestInterval time.Duration // mean time between two requests of one node for one key
	uploadShare     float64       // the share of requests whose bodies cannot be had again
	skew            bool          // every clock is wrong, by up to ten minutes
	seedPeers       int           // how many nodes are in the peer list; 3 when 0
}

func (o fleetOptions) String() string {
	return fmt.Sprintf("seed %d: %d nodes, %d keys, life %v, provider %v, delay %v, skew %v", o.seed, o.nodes, o.keys, o.lifetime, o.latency, o.delay, o.skew)
}

// simWorld is one simulation: the fleet and all that surrounds it. One mutex guards
// whatever of it changes; no lock is held while virtual time passes.
type simWorld struct {
	o      fleetOptions
	t      *testing.T // outside of the bubble
	rng    *rand.Rand // of the story, which runs in one goroutine
	began  time.Time
	net    *memnet.Net
	events *eventLog
	nodes  []*simNode
	over   bool // the bubble, and its time

	mu       sync.Mutex
	servers  [][serversPerKey]*fakeArchive // by key
	records  []*keyRecord                  // by key
	topology topologyHistory
	links    linkTable
	idp      fakeProvider
	judge    invariantChecker
	faults   []*fault
	tasks    sync.WaitGroup // gets and closings under way
}

// simulate runs a story in a bubble, lets the fleet come to rest, and reports
// what the judge found.
func simulate(t *testing.T, o fleetOptions, play func(w *simWorld), checks ...func(w *simWorld)) *simWorld {
	t.Helper()
	w := &simWorld{o: o, t: t, events: newEventLog()}
	synctest.Test(t, func(*testing.T) {
		w.open()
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

func (w *simWorld) open() {
	w.began = time.Now()
	w.rng = rand.New(rand.NewPCG(w.o.seed, 1)) //nolint:gosec // replayable
	w.net = memnet.New(w.o.seed + 1)
	w.events.began = w.began
	w.links, w.topology = newLinkTable(w), topologyHistory{w: w}
	for k := range w.o.keys {
		w.servers = append(w.servers, [serversPerKey]*fakeArchive{{key: k}, {key: k, n: 1}})
		w.records = append(w.records, &keyRecord{w: w})
	}
	w.idp = fakeProvider{latency: w.o.latency, byToken: make(map[string]*tokenGrant), blocked: make(map[int]int), connectDelay: make(map[int]time.Duration), blockMode: make(map[int]blockingMode), reachableSince: make(map[int]time.Duration)}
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

// now is the true time since the beginning.
func (w *simWorld) now() time.Duration { return time.Since(w.began) }

func addrOf(i int) string { return fmt.Sprintf("10.0.%d.%d", i/200, i%200+1) }

// seedAddresses is the list that every node is configured with.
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

// credentialRoot is the secret root of a key's credential.
func credentialRoot(k int) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "root %d", k))
	return sum[:]
}

// runningInstances returns the running instances.
func (w *simWorld) runningInstances() (out []*nodeInstance) {
	for _, n := range w.nodes {
		if in := n.runningInstance(); in != nil {
			out = append(out, in)
		}
	}
	return out
}

// leaderOrder returns the running instances in the order in which they lead a key.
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

// convergeWithin is what testing.md gives a fleet to become one again.
const convergeWithin = 30 * time.Second

// endFaultsAndConverge ends every fault and demands that the fleet becomes one.
func (w *simWorld) endFaultsAndConverge() {
	w.endFaults()
	w.awaitConvergence()
}

// awaitConvergence demands that all see one ring and hold one entry of each key.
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

// close stops the fleet. memberlist's goroutines outlive its shutdown; the
// bubble's time must go on for them.
func (w *simWorld) close() {
	for _, in := range w.runningInstances() {
		in.node.stop(leave)
	}
	w.tasks.Wait()
	time.Sleep(15 * time.Second)
}

// reportViolations tells the test what was found.
func (w *simWorld) reportViolations() {
	w.t.Helper()
	w.judge.attributeExtras()
	w.judge.checkRegressions()
	if history.Replaces {
		w.checkTrails()
	}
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
