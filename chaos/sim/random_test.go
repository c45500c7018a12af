//go:build chaos

package sim

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"
)

var (
	seedFlag   = flag.Uint64("sim.seed", 0, "run this seed only")
	firstFlag  = flag.Uint64("sim.first", 100, "first seed")
	faultsFlag = flag.Int("sim.faults", 300, "start further runs until there have been so many faults")
	nodesFlag  = flag.Int("sim.nodes", 0, "nodes of every run (default: 3 to 50, mostly 3 to 12)")
	keysFlag   = flag.Int("sim.keys", 0, "keys of every run (default: 1 to 200, mostly 1 to 3)")
)

// randomOptions derives a fleet from a seed.
func randomOptions(seed uint64) fleetOptions {
	r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // runs must be reproducible
	o := fleetOptions{
		seed: seed, nodes: 3 + r.IntN(10), keys: 1 + r.IntN(3),
		lifetime:        []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute, 5 * time.Minute}[r.IntN(4)],
		latency:         time.Duration(20+r.IntN(600)) * time.Millisecond,
		delay:           []time.Duration{0, 0, time.Millisecond, 5 * time.Millisecond}[r.IntN(4)],
		requestInterval: time.Duration(300+r.IntN(500)) * time.Millisecond,
		skew:            r.IntN(2) == 0, uploadShare: 0.15,
		faultKinds: slices.Concat(fleetFaults, rejectionFaults),
	}
	switch {
	case seed%50 == 49:
		o.nodes, o.keys, o.requestInterval = 20+r.IntN(31), 1, 2*time.Second
	case seed%25 == 24:
		o.keys, o.requestInterval = 20, 2*time.Second
	case seed%50 == 37:
		o.nodes = 3 + r.IntN(3)
		o.keys = 50 + r.IntN(151)
		o.latency = time.Duration(1000+r.IntN(2000)) * time.Millisecond
		o.lifetime = 5 * time.Minute
		o.requestInterval = time.Minute
		o.faultKinds = faultsNamed("all-keys", "delete", "clear-hung", "leave", "clock")
	case seed%5 == 3:
		o.faultKinds = slices.Concat(fleetFaults, secretFaults)
	}
	o.nodes, o.keys = cmp.Or(*nodesFlag, o.nodes), cmp.Or(*keysFlag, o.keys)
	return o
}

// burstsPerRun is the number of bursts of faults in a run.
const burstsPerRun = 8

// runRandomFaults injects bursts of overlapping faults. The fault-free time between them is long
// enough that no fault can excuse an extra acquisition there.
func runRandomFaults(w *simWorld) {
	time.Sleep(5 * time.Second)
	for range burstsPerRun {
		w.runBurst()
		time.Sleep(faultTail + time.Duration(w.rng.IntN(8000))*time.Millisecond)
	}
}

// runBurst starts up to seven faults at random times within a few seconds and waits until the last
// has ended.
func (w *simWorld) runBurst() {
	type step struct {
		at time.Duration
		do func()
	}
	var steps []step
	for range 2 + w.rng.IntN(6) {
		k := w.pickFaultKind()
		r := rand.New(rand.NewPCG(w.rng.Uint64(), 2)) //nolint:gosec // runs must be reproducible
		at := time.Duration(w.rng.IntN(8000)) * time.Millisecond
		f := &fault{kind: k.name, onIdP: k.onIdP}
		steps = append(steps,
			step{at, func() { w.beginFault(f, func() (string, func()) { return k.inject(w, r) }) }},
			step{at + k.duration(r), func() { w.endFault(f) }})
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	began := time.Now()
	for _, s := range steps {
		time.Sleep(time.Until(began.Add(s.at)))
		s.do()
	}
}

func (w *simWorld) pickFaultKind() faultKind {
	total := 0
	for _, k := range w.o.faultKinds {
		total += k.weight
	}
	n := w.rng.IntN(total)
	for _, k := range w.o.faultKinds {
		if n -= k.weight; n < 0 {
			return k
		}
	}
	return w.o.faultKinds[0]
}

// runTotals sums up the runs of all seeds.
type runTotals struct {
	mu                                           sync.Mutex
	runs, failedRuns, faults, bursts, gets       int
	failed, rejected, grants, extras, quiet, max int
	faultsTimesKeys                              int
	violations                                   map[invariantName]int
	slowest                                      time.Duration
	byKind                                       map[string][2]int // number of faults and of extra acquisitions
}

func newRunTotals() *runTotals {
	return &runTotals{violations: make(map[invariantName]int), byKind: make(map[string][2]int)}
}

func (r *runTotals) add(w *simWorld, bursts int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	j := &w.judge
	r.runs++
	r.faults += len(w.faults)
	r.faultsTimesKeys += len(w.faults) * w.o.keys
	r.bursts += bursts
	r.gets += j.gets
	r.failed += j.failed
	r.rejected += j.rejected
	r.grants += len(w.idp.grants)
	r.extras += len(j.extras)
	r.quiet += j.faultFreeExtras
	r.max = max(r.max, j.perFault)
	r.slowest = max(r.slowest, j.slowest)
	for _, v := range j.violations {
		r.violations[v.invariant]++
	}
	if len(j.violations) > 0 {
		r.failedRuns++
	}
	for _, x := range w.faults {
		n := r.byKind[x.kind]
		r.byKind[x.kind] = [2]int{n[0] + 1, n[1] + x.extras}
	}
}

func (r *runTotals) String() string {
	mean := func(n int) float64 { return float64(r.extras) / max(1, float64(n)) }
	s := fmt.Sprintf(`
runs %d (%d with violations), faults %d in %d bursts (%d with each key counted)
gets %d; without a token %d (excused unless listed below), refused by the remote %d
acquisitions %d; extra %d: %.3f per fault, %.3f per fault and key, %.3f per burst, at most %d per fault and component; in quiet %d
slowest get while the provider was well %v
violations %v
`, r.runs, r.failedRuns, r.faults, r.bursts, r.faultsTimesKeys, r.gets, r.failed, r.rejected, r.grants, r.extras, mean(r.faults), mean(r.faultsTimesKeys), mean(r.bursts), r.max, r.quiet, r.slowest, r.violations)
	for _, k := range faultKinds {
		if n := r.byKind[k.name]; n[0] > 0 {
			s += fmt.Sprintf("%-12s %6d faults %4d extra\n", k.name, n[0], n[1])
		}
	}
	return s
}

func TestRandom_InvariantsHoldUnderFaultsFromASeed(t *testing.T) {
	totals := newRunTotals()
	if *seedFlag != 0 {
		totals.add(simulate(t, randomOptions(*seedFlag), runRandomFaults), burstsPerRun)
		t.Log(totals)
		return
	}
	next := make(chan uint64)
	t.Run("seeds", func(t *testing.T) {
		for range runtime.GOMAXPROCS(0) {
			t.Run("worker", func(t *testing.T) {
				t.Parallel()
				for seed := range next {
					t.Run(fmt.Sprint(seed), func(t *testing.T) { totals.add(simulate(t, randomOptions(seed), runRandomFaults), burstsPerRun) })
				}
			})
		}
		go func() {
			defer close(next)
			for seed := *firstFlag; !t.Failed() && totals.faultCount() < *faultsFlag; seed++ {
				next <- seed
			}
		}()
	})
	t.Log(totals)
	if n := totals.faultCount(); n < *faultsFlag {
		t.Errorf("the runs ended after %d of %d faults", n, *faultsFlag)
	}
}

func (r *runTotals) faultCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.faults
}
