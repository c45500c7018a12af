//go:build chaos

package processes

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/proctest"
)

// TestFleet_KeepsItsPromisesUnderFaults injects storms of overlapping faults. After each storm, the
// fleet must converge.
func TestFleet_KeepsItsPromisesUnderFaults(t *testing.T) {
	network, namespaceErr := newNetwork(*nodesFlag)
	if namespaceErr != nil {
		if requireReal() {
			t.Fatalf("no namespaces: %v", namespaceErr)
		}
		t.Logf("no namespaces, so no fault of the network is injected: %v", namespaceErr)
	}
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64N(1 << 32)
	}
	t.Logf("replay these faults with -chaos.seed %d -chaos.nodes %d", seed, *nodesFlag)
	w, err := newWorld(context.WithoutCancel(t.Context()), network, *keepFlag)
	t.Cleanup(func() {
		if w != nil {
			w.close()
		}
		network.close()
		if remains := leftoverNamespaces(); len(remains) > 0 {
			t.Errorf("namespaces left behind: %v", remains)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	r := &suiteRunner{t: t, w: w, injector: newFaultInjector(w), rng: rand.New(rand.NewPCG(seed, 0))}
	r.deck = newDeck(r.rng, network.namespaces)
	r.load = newLoadGenerator(t.Context(), w)
	t.Cleanup(r.load.stop)
	r.awaitConvergence("start")
	before := r.resourceUsages()
	for r.wantsAnotherStorm() {
		plans := drawSchedule(r.rng, r.deck, stormFaults, len(w.nodes), w.services.keys)
		r.injector.Rage(t.Context(), r.injector.stormSteps(plans))
		r.awaitConvergence("storm")
	}
	r.assertNoGrowth(before, r.resourceUsages())
	r.load.stop()
	r.stopFleet()
	r.reportResults()
}

// suiteRunner holds the state of one run.
type suiteRunner struct {
	t                *testing.T
	w                *testWorld
	injector         *faultInjector
	load             *loadGenerator
	rng              *rand.Rand
	deck             *storm.Deck[faultKind]
	convergenceTimes []time.Duration // how long the fleet took to converge after each storm
}

// wantsAnotherStorm reports whether the run has not yet reached its number of faults or its
// duration.
func (r *suiteRunner) wantsAnotherStorm() bool {
	switch {
	case r.t.Context().Err() != nil || r.injector.Err() != nil:
		return false
	case *faultsFlag > 0:
		return len(r.injector.Faults()) < *faultsFlag
	}
	return r.w.timeline.Now() < *durationFlag
}

// awaitConvergence waits until the fleet has converged, and fails the test if that takes too long.
// It then waits for the rest of the last fault's tail (history.FaultTail), and for idleTime.
func (r *suiteRunner) awaitConvergence(after string) {
	r.t.Helper()
	began := r.injector.Last()
	if after == "start" {
		began = r.w.timeline.Now() // The derivation of keys does not count.
	}
	var last error
	err := proctest.Eventually(r.t.Context(), 2*history.ConvergeBound, func(ctx context.Context) error {
		last = r.w.checkConverged(ctx)
		return last
	})
	took := r.w.timeline.Now() - began
	if err != nil || took > history.ConvergeBound {
		r.t.Errorf("%v after the last fault of a %s (at %v) the fleet has not converged: %v", took.Round(time.Millisecond), after, began.Round(time.Millisecond), err)
	}
	if after == "storm" {
		r.convergenceTimes = append(r.convergenceTimes, took)
		r.t.Logf("%v: %d faults so far, converged after %v", r.w.timeline.Now().Round(time.Second), len(r.injector.Faults()), took.Round(time.Millisecond))
	}
	storm.Pause(r.t.Context(), max(history.FaultTail-took, 0)+idleTime)
}

// idleTime is how long the fleet keeps running after the last fault's tail (history.FaultTail). No
// extra acquisition is excused during this time.
const idleTime = 6 * time.Second

// resourceUsages returns the resource usage of every node.
func (r *suiteRunner) resourceUsages() []resourceUsage {
	r.t.Helper()
	all := make([]resourceUsage, len(r.w.nodes))
	err := forEachNode(r.w.nodes, func(n *nodeProcess) (err error) {
		all[n.number], err = n.getResourceUsage(r.t.Context())
		return err
	})
	if err != nil {
		r.t.Error(err)
	}
	return all
}

// assertNoGrowth compares the largest usage of any node before and after the run. It cannot compare
// node by node, because processes have been replaced meanwhile.
func (r *suiteRunner) assertNoGrowth(before, after []resourceUsage) {
	r.t.Helper()
	for _, resource := range []struct {
		name  string
		value func(u resourceUsage) float64
		slack float64
	}{
		{"goroutines", func(u resourceUsage) float64 { return u.goroutines }, 40},
		{"descriptors", func(u resourceUsage) float64 { return u.descriptors }, 20},
		{"bytes of memory", func(u resourceUsage) float64 { return u.memory }, 32 << 20},
	} {
		largest := func(all []resourceUsage) float64 {
			compare := func(a, b resourceUsage) int { return int(resource.value(a) - resource.value(b)) }
			return resource.value(slices.MaxFunc(all, compare))
		}
		r.t.Logf("most %s of a node: %.0f before, %.0f after", resource.name, largest(before), largest(after))
		if largest(after) > largest(before)+resource.slack {
			r.t.Errorf("%s grew from %.0f to %.0f", resource.name, largest(before), largest(after))
		}
	}
}

// stopFleet stops all nodes and asserts that every process has exited.
func (r *suiteRunner) stopFleet() {
	r.t.Helper()
	if err := forEachNode(r.w.nodes, func(n *nodeProcess) error { return n.stopGracefully() }); err != nil {
		r.t.Error(err)
	}
	for _, p := range r.w.fleet.Processes() {
		if p.Running() {
			r.t.Errorf("%s still runs", p.Name)
		}
	}
}
