//go:build chaos

package containers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/proctest"
)

// TestContainers_KeepTheirPromisesUnderFaults injects storms of overlapping faults. After each
// storm, the fleet must converge.
func TestContainers_KeepTheirPromisesUnderFaults(t *testing.T) {
	ctx := context.WithoutCancel(t.Context())
	w, reason := newWorld(ctx, *backendFlag)
	if reason != nil {
		if requireReal() {
			t.Fatalf("no containers: %v", reason)
		}
		t.Skipf("SKIPPED, nothing was run: %v", reason)
	}
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64N(1 << 32)
	}
	t.Logf("backend %s; replay these faults with -chaos.seed %d", *backendFlag, seed)
	t.Logf("if this run is killed, remove its containers with: scripts/with-docker %s %s", removalScript, w.engine.project)
	r := &suiteRunner{t: t, w: w, seed: seed, began: time.Now(), injector: &faultInjector{Storm: storm.New(w.timeline), w: w}}
	r.rng = rand.New(rand.NewPCG(seed, 0))
	r.deck = newDeck(r.rng, *backendFlag)
	t.Cleanup(func() {
		if err := w.engine.removeProject(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { r.keepEvidenceOfFailure(ctx) })
	r.startFleet(ctx)
	t.Cleanup(r.load.stop)
	r.measureQuietPeriod(ctx)
	for r.wantsAnotherStorm() {
		plans := drawSchedule(r.rng, r.deck, r.nextStormSize())
		r.injector.Rage(ctx, r.injector.stormSteps(plans))
		r.requeueSkippedKinds(plans)
		r.awaitConvergence(ctx)
	}
	r.load.stop()
	r.evaluateRun(ctx)
}

// suiteRunner holds the state of one run.
type suiteRunner struct {
	t        *testing.T
	w        *testWorld
	seed     uint64
	began    time.Time
	injector *faultInjector
	load     *loadGenerator
	rng      *rand.Rand
	deck     *storm.Deck[faultKind]
	ledger   *history.Book // nil until the run is evaluated
	failures []string      // reasons why the test fails

	quietFrom, quietTo time.Duration
}

// startFleet builds the images, starts all containers, loads the studies and starts the clients.
func (r *suiteRunner) startFleet(ctx context.Context) {
	r.t.Helper()
	tools := proctest.FindTools()
	if tools.Dicom == "" {
		r.t.Fatal("no DICOM files: install python3-pydicom (scripts/install-deps)")
	}
	studies, err := proctest.ReadStudies(tools.Dicom)
	r.must(err)
	var chosen []proctest.Study
	for _, s := range studies {
		if n := len(s.Instances); n >= 2 && n <= 8 { // A transfer of such a small study takes less time than a fault lasts.
			chosen = append(chosen, s)
		}
	}
	if len(chosen) < 4 {
		r.t.Fatalf("only %d suitable studies in %s", len(chosen), tools.Dicom)
	}
	sent, kept := chosen[:2], chosen[2:4]
	versions, err := r.w.engine.describe(ctx)
	r.must(err)
	r.t.Logf("building the images: %s", versions)
	r.must(r.w.engine.build(ctx, r.t, r.w.buildImages))
	r.t.Logf("%v: the images are there", time.Since(r.began).Round(time.Second))
	r.must(r.w.startServices(ctx))
	r.must(r.w.loadStudies(ctx, sent, kept))
	ids := map[string]string{}
	o := proctest.Orthanc{Client: r.w.nodes[0].directClient("8042")}
	for _, s := range sent {
		ids[s.UID], err = o.ImportStudy(ctx, s)
		r.must(err)
	}
	r.load = newLoadGenerator(ctx, r.w, sent, kept, ids)
	r.t.Logf("%v: the fleet is up", time.Since(r.began).Round(time.Second))
}

// addFailure records a reason for the test to fail. Failures are reported after all figures, so
// that they are visible at the end of the output.
func (r *suiteRunner) addFailure(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func (r *suiteRunner) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// measureQuietPeriod waits until the fleet has converged and then lets it run without faults, as a
// baseline.
func (r *suiteRunner) measureQuietPeriod(ctx context.Context) {
	r.t.Helper()
	r.must(proctest.Eventually(ctx, startTimeout, r.w.checkConverged))
	syscall.Sync() // Flush the files that the build and the start have written. Otherwise their writeback stalls the archive half a minute later.
	r.quietFrom = r.w.timeline.Now()
	storm.Pause(ctx, *quietFlag)
	r.quietTo = r.w.timeline.Now()
	r.must(proctest.Eventually(ctx, countTimeout, r.w.checkAcquisitionMetrics))
}

// countTimeout allows a pending token request to finish before the counts are compared.
const countTimeout = 10 * time.Second

// wantsAnotherStorm reports whether the run has not yet reached its number of faults or its
// duration.
func (r *suiteRunner) wantsAnotherStorm() bool {
	switch {
	case r.injector.Err() != nil:
		return false
	case *faultsFlag > 0:
		return len(r.injector.Faults()) < *faultsFlag
	}
	return r.w.timeline.Now()-r.quietTo < *durationFlag
}

// nextStormSize returns how many faults the next storm attempts.
func (r *suiteRunner) nextStormSize() int {
	if *faultsFlag == 0 {
		return stormFaults
	}
	return min(stormFaults, *faultsFlag-len(r.injector.Faults())+2)
}

// requeueSkippedKinds returns to the deck each planned kind of fault that has never been injected.
// A fault is skipped if another fault holds its target, and every kind must occur at least once.
func (r *suiteRunner) requeueSkippedKinds(plans []faultPlan) {
	done := map[string]bool{}
	for _, f := range r.injector.Faults() {
		done[f.Kind] = true
	}
	for _, p := range plans {
		if !done[p.kind.name] {
			done[p.kind.name] = true
			r.deck.Again(p.kind)
		}
	}
}

// idleTime is how long the fleet keeps running after the last fault's tail (history.FaultTail). No
// extra acquisition is excused during this time.
const idleTime = 5 * time.Second

// awaitConvergence waits until the fleet has converged, and records a failure if that takes too
// long. It then waits for the rest of the last fault's tail (history.FaultTail), and for idleTime.
func (r *suiteRunner) awaitConvergence(ctx context.Context) {
	r.t.Helper()
	began := r.injector.Last()
	err := proctest.Eventually(ctx, 2*history.ConvergeBound, r.w.checkConverged)
	took := r.w.timeline.Now() - began
	if err != nil || took > history.ConvergeBound {
		r.addFailure("%v after the last fault of a storm (at %v) the fleet has not converged: %v", took.Round(time.Millisecond), began.Round(time.Millisecond), err)
	}
	r.t.Logf("%v: %d faults so far, converged after %v", r.w.timeline.Now().Round(time.Second), len(r.injector.Faults()), took.Round(time.Millisecond))
	storm.Pause(ctx, max(history.FaultTail-took, 0)+idleTime)
}
