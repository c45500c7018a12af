//go:build chaos

package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// measuredFigure is a quantity with its limit and a function that measures it in a run from a seed.
type measuredFigure struct {
	name    string
	atMost  float64
	typical float64 // limit of the median; if 0, only atMost applies
	unit    string
	runs    int
	run     func(t *testing.T, seed uint64) float64
}

// seededFleet returns a healthy fleet of n nodes with the given seed.
func seededFleet(seed uint64, n int) fleetOptions {
	return healthyFleet(n).modified(func(o *fleetOptions) { o.seed = seed })
}

// requestConcurrently sends the given number of simultaneous requests for key 0 from every node and
// waits for them.
func (w *simWorld) requestConcurrently(callers int) {
	var all sync.WaitGroup
	for _, in := range w.runningInstances() {
		for range callers {
			all.Go(func() { in.queryFirstServer(0) })
		}
	}
	all.Wait()
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// measureColdStart returns the number of acquisitions of 50 nodes that start together, each with 20
// simultaneous callers.
func measureColdStart(t *testing.T, seed uint64) float64 {
	w := simulate(t, seededFleet(seed, 50).modified(func(o *fleetOptions) { o.requestInterval = 0 }), func(w *simWorld) { w.requestConcurrently(20) })
	return float64(len(w.idp.grants))
}

// measureMassRejection returns the number of acquisitions after an archive rejects the token of 50
// nodes at once.
func measureMassRejection(t *testing.T, seed uint64) float64 {
	w := simulate(t, seededFleet(seed, 50).modified(func(o *fleetOptions) { o.requestInterval = 0 }), func(w *simWorld) {
		time.Sleep(5 * time.Second)
		w.requestConcurrently(1)
		w.instantFault("void", true, func() { w.revokeKey(0) })
		w.requestConcurrently(1)
	})
	return float64(len(w.idp.grants) - 1)
}

// measureWaitAfterKill returns how many milliseconds a node waits for its first token just after
// the key's leader was killed.
func measureWaitAfterKill(t *testing.T, seed uint64) float64 {
	var took time.Duration
	w := simulate(t, seededFleet(seed, 6).modified(func(o *fleetOptions) { o.requestInterval = 0 }), func(w *simWorld) {
		time.Sleep(3 * time.Second)
		order := w.leaderOrder(0)
		order[1].queryFirstServer(0)
		time.Sleep(time.Second)
		w.withFault("kill", false, time.Second, func() func() {
			order[0].node.stop(kill)
			began := w.now()
			order[5].queryFirstServer(0)
			took = w.now() - began
			return func() { order[0].node.start() }
		})
	})
	if len(w.idp.grants) != 1 {
		t.Errorf("%d acquisitions", len(w.idp.grants))
	}
	return milliseconds(took)
}

// measureWaitAfterPause returns how many milliseconds a request takes beyond the provider's latency
// if the leader has just been paused and no node holds a token.
func measureWaitAfterPause(t *testing.T, seed uint64) float64 {
	var took time.Duration
	w := simulate(t, seededFleet(seed, 6).modified(func(o *fleetOptions) { o.requestInterval = 0 }), func(w *simWorld) {
		time.Sleep(3 * time.Second)
		order := w.leaderOrder(0)
		w.withFault("pause", false, 10*time.Second, func() func() {
			order[0].node.addPause(1)
			began := w.now()
			order[1+int(seed)%5].queryFirstServer(0)
			took = w.now() - began
			return func() { order[0].node.addPause(-1) }
		})
	})
	return milliseconds(took - w.o.latency)
}

// measureHealingTime returns how many seconds a fleet takes to converge after a two-minute
// partition. Healing must cost no acquisition.
func measureHealingTime(t *testing.T, seed uint64) float64 {
	var took time.Duration
	w := simulate(t, seededFleet(seed, 8).modified(func(o *fleetOptions) { o.seedPeers = 8 }), func(w *simWorld) {
		time.Sleep(5 * time.Second)
		w.withFault("halves", false, 2*time.Minute, func() func() { return w.addLinkFault(cutLinks(differentParity)) })
		began := w.now()
		for took = 0; took < convergeWithin && w.checkConverged() != nil; took = w.now() - began {
			time.Sleep(50 * time.Millisecond)
		}
	})
	if len(w.idp.grants) != 1 {
		t.Errorf("%d acquisitions, one is needed", len(w.idp.grants))
	}
	return took.Seconds()
}

// measureClockSkewCost returns how many more acquisitions a fleet makes if its clocks are wrong by
// up to ten minutes.
func measureClockSkewCost(t *testing.T, seed uint64) float64 {
	run := func(skew bool) int {
		o := seededFleet(seed, 8).withLifetime(time.Minute).modified(func(o *fleetOptions) { o.skew = skew })
		return len(simulate(t, o, func(*simWorld) { time.Sleep(150 * time.Second) }).idp.grants)
	}
	return float64(run(true) - run(false))
}

// measureSlowLinkCost returns how many tokens a node acquires for itself if it needs a token and
// has a round trip of 600 ms to all peers.
func measureSlowLinkCost(t *testing.T, seed uint64) float64 {
	w := simulate(t, seededFleet(seed, 6).modified(func(o *fleetOptions) { o.requestInterval, o.latency = 0, 3*time.Second }), func(w *simWorld) {
		time.Sleep(2 * time.Second)
		far := w.leaderOrder(0)[5].node
		w.withFault("slow-link", false, 20*time.Second, func() func() {
			undo := w.addLinkFault(&linkFault{delay: 300 * time.Millisecond, affects: func(i, j int) bool { return i == far.i || j == far.i }})
			time.Sleep(5 * time.Second)
			w.tasks.Go(func() { w.leaderOrder(0)[1].queryFirstServer(0) })
			time.Sleep(100 * time.Millisecond)
			far.runningInstance().queryFirstServer(0)
			return undo
		})
	})
	return float64(len(w.idp.grants) - 1)
}

// measureLostUploads returns how many non-replayable uploads ten nodes lose if the provider revokes
// their token and takes 5 s to grant another. Half of all requests, to two servers, are such
// uploads. A rejection holds back only the uploads to the same server, so a node may lose one upload
// for each server. The total varies between runs of one seed, because the order of gossip is random.
func measureLostUploads(t *testing.T, seed uint64) float64 {
	o := seededFleet(seed, 10).modified(func(o *fleetOptions) { o.latency, o.uploadShare = 5*time.Second, 0.5 })
	w := simulate(t, o, func(w *simWorld) {
		time.Sleep(20 * time.Second)
		w.instantFault("void", true, func() { w.revokeKey(0) })
		time.Sleep(20 * time.Second)
	})
	hasLost := map[string]bool{}
	for _, upload := range w.records[0].buildTrail(0).Lost() {
		route := fmt.Sprintf("from node %v to server %s", upload.Node, upload.Server)
		if hasLost[route] {
			t.Errorf("seed %d: a second upload %s was lost", seed, route)
		}
		hasLost[route] = true
	}
	return float64(w.countLostUploads())
}

// measureRenewalLosses returns a measurement of how many non-replayable uploads three nodes lose in
// four minutes, with one-minute tokens and two servers that accept a new token only after lag.
func measureRenewalLosses(lag time.Duration, single bool) func(t *testing.T, seed uint64) float64 {
	return func(t *testing.T, seed uint64) float64 {
		o := seededFleet(seed, 3).withLifetime(time.Minute).modified(func(o *fleetOptions) { o.uploadShare = 1 })
		w := simulate(t, o, func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.singleToken = single })
			time.Sleep(10 * time.Second)
			w.withFault("behind", true, 4*time.Minute, func() func() {
				x, y := w.startRejecting(0, 0, w.rejectYoungerThan(lag)), w.startRejecting(0, 1, w.rejectYoungerThan(lag))
				return func() { x(); y() }
			})
		})
		return float64(w.judge.lost)
	}
}

var figureRows = []measuredFigure{
	{name: "50 nodes x 20 callers, cold: acquisitions", atMost: 3, typical: 1, runs: 12, run: measureColdStart},
	{name: "50 nodes refused at once: acquisitions", atMost: 1, runs: 12, run: measureMassRejection},
	{name: "10 nodes, the provider takes 5 s to replace a revoked token: uploads lost", atMost: serversPerKey * maxLostUploads, typical: 7, runs: 20, run: measureLostUploads},
	{name: "3 nodes, archives 5 s behind the provider: uploads lost in 4 min", atMost: 40, runs: 8, run: measureRenewalLosses(5*time.Second, false)},
	{name: "3 nodes, one live token per client: uploads lost in 4 min", atMost: 20, runs: 8, run: measureRenewalLosses(0, true)},
	{name: "leader killed, copy alive: wait of the next get", atMost: 100, unit: "ms", runs: 100, run: measureWaitAfterKill},
	{name: "leader stopped: wait beyond the provider's", atMost: 2000, unit: "ms", runs: 30, run: measureWaitAfterPause},
	{name: "halves after two minutes: one ring again after", atMost: 30, unit: "s", runs: 10, run: measureHealingTime},
	{name: "clocks wrong by up to 10 min: more acquisitions", atMost: 0, runs: 10, run: measureClockSkewCost},
	{name: "fetch over a round trip of 600 ms: direct acquisitions", atMost: 0, runs: 20, run: measureSlowLinkCost},
}

// This test measures the promised figures (docs/design/protocol.md, Guarantees).
func TestFigures_AreWithinWhatIsPromised(t *testing.T) {
	table := make([]string, len(figureRows))
	t.Run("rows", func(t *testing.T) {
		for i, f := range figureRows {
			t.Run(f.name, func(t *testing.T) {
				t.Parallel()
				table[i] = f.measureAndCheckLimit(t)
			})
		}
	})
	t.Logf("\n%s", strings.Join(table, "\n"))
}

func (f measuredFigure) measureAndCheckLimit(t *testing.T) string {
	runs := max(1, f.runs/slowdown)
	values := make([]float64, runs)
	for i := range values {
		values[i] = f.run(t, uint64(i+1))
	}
	slices.Sort(values)
	median, worst := values[runs/2], values[runs-1]
	if worst > f.atMost || f.typical > 0 && median > f.typical {
		t.Errorf("median %v, worst %v; allowed is %v", median, worst, f.atMost)
	}
	return fmt.Sprintf("%-72s median %v %s, worst of %d %v %s, allowed %v", f.name, median, f.unit, runs, worst, f.unit, f.atMost)
}
