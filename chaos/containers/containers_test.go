//go:build chaos

package containers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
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
		fmt.Printf("To repeat these faults, add -chaos.seed %d\n", seed)
	}
	fmt.Printf("If this run is killed, remove its containers with: scripts/with-docker %s %s\n", removalScript, w.engine.project)
	r := &suiteRunner{t: t, w: w, screen: os.Stdout, seed: seed, began: time.Now()}
	r.rng = rand.New(rand.NewPCG(seed, 0))
	r.deck = newDeck(r.rng, *backendFlag)
	t.Cleanup(r.deliverVerdict)
	r.must("create the folder for its logs", r.createFolder())
	r.must("build the images", r.buildImages(ctx))
	w.startTimeline()
	r.injector = newFaultInjector(w, r.screen)
	t.Cleanup(func() {
		fmt.Fprintln(r.screen, "\nRemoving the containers, networks and volumes.")
		r.addError("remove its containers", w.engine.removeProject(ctx))
	})
	t.Cleanup(func() { r.keepEvidenceOfFailure(ctx) })
	r.must("start the fleet", r.startFleet(ctx))
	t.Cleanup(r.load.stop)
	r.measureQuietPeriod(ctx)
	for r.wantsAnotherStorm() {
		plans := drawSchedule(r.rng, r.deck, r.nextStormSize())
		earlier := len(r.injector.Faults())
		r.injector.Rage(ctx, r.injector.stormSteps(plans))
		r.requeueSkippedKinds(plans)
		r.awaitConvergence(ctx, len(r.injector.Faults())-earlier)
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
	screen   io.Writer
	folder   string // holds the details and the logs
	verdict  runVerdict

	quietFrom, quietTo time.Duration
}

func (r *suiteRunner) buildImages(ctx context.Context) error {
	versions, err := r.w.engine.describe(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(r.screen, "Building the images with %s. The first run takes several minutes.\n", versions)
	return r.w.engine.build(ctx, r.w.buildImages)
}

// startFleet starts all containers, loads the studies and starts the clients.
func (r *suiteRunner) startFleet(ctx context.Context) error {
	sent, kept, err := chooseStudies()
	if err != nil {
		return err
	}
	fmt.Fprintln(r.screen, "Starting the containers, which can take a minute.")
	if err := r.w.startServices(ctx); err != nil {
		return err
	}
	if err := r.w.loadStudies(ctx, sent, kept); err != nil {
		return err
	}
	ids := map[string]string{}
	o := proctest.Orthanc{Client: r.w.nodes[0].directClient("8042")}
	for _, s := range sent {
		if ids[s.UID], err = o.ImportStudy(ctx, s); err != nil {
			return err
		}
	}
	r.load = newLoadGenerator(ctx, r.w, sent, kept, ids)
	fmt.Fprintf(r.screen, "\n%s, while clients send, query and retrieve studies.\n", fleetDescriptions[r.w.backend])
	fmt.Fprintf(r.screen, "Each of these transfers is repeated without OAuth, for comparison. Tokens expire after %s.\n", formatSeconds(tokenLifetime))
	fmt.Fprint(r.screen, "The suite injects these faults, in rounds. Times are minutes and seconds.\n")
	fmt.Fprint(r.screen, "The seed sets the plan, but timing decides which faults are skipped or hit another Orthanc.\n\n")
	return nil
}

// chooseStudies returns the sample studies that the clients send, and those that the archive keeps.
func chooseStudies() (sent, kept []proctest.Study, err error) {
	tools := proctest.FindTools()
	if tools.Dicom == "" {
		return nil, nil, errors.New("no DICOM files: install python3-pydicom (scripts/install-deps)")
	}
	studies, err := proctest.ReadStudies(tools.Dicom)
	if err != nil {
		return nil, nil, err
	}
	var chosen []proctest.Study
	for _, s := range studies {
		if n := len(s.Instances); n >= 2 && n <= 8 { // A transfer of such a small study takes less time than a fault lasts.
			chosen = append(chosen, s)
		}
	}
	if len(chosen) < 4 {
		return nil, nil, fmt.Errorf("only %d suitable studies in %s", len(chosen), tools.Dicom)
	}
	return chosen[:2], chosen[2:4], nil
}

// measureQuietPeriod waits until the fleet has converged and then lets it run without faults, as a
// baseline.
func (r *suiteRunner) measureQuietPeriod(ctx context.Context) {
	printEvent(r.screen, r.w.timeline.Now(), "the fleet first runs without faults for %s, to measure its normal speed", formatSeconds(*quietFlag))
	if err := proctest.Eventually(ctx, startTimeout, r.w.checkConverged); err != nil {
		r.addViolation("Even before the first fault, the Orthancs did not all get a token and agree on their fleet:\n%v", err)
		r.t.FailNow()
	}
	syscall.Sync() // Flush the files that the build and the start have written. Otherwise their writeback stalls the archive half a minute later.
	r.quietFrom = r.w.timeline.Now()
	storm.Pause(ctx, *quietFlag)
	r.quietTo = r.w.timeline.Now()
	r.must("confirm the metrics before the first fault", proctest.Eventually(ctx, countTimeout, r.w.checkAcquisitionMetrics))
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
func (r *suiteRunner) awaitConvergence(ctx context.Context, faults int) {
	began := r.injector.Last()
	printEvent(r.screen, r.w.timeline.Now(), "this round has ended, and the fleet has %s to recover", formatSeconds(history.ConvergeBound))
	err := proctest.Eventually(ctx, 2*history.ConvergeBound, r.w.checkConverged)
	took := r.w.timeline.Now() - began
	outcome := fmt.Sprintf("has recovered from %s, %s after the last one", countOf(faults, "fault"), formatSeconds(took))
	if err != nil {
		outcome = fmt.Sprintf("has not recovered after %s: %v", formatSeconds(took), err)
	}
	printEvent(r.screen, r.w.timeline.Now(), "the fleet %s\n", outcome)
	if err != nil || took > history.ConvergeBound {
		r.addJudgedViolation("From %s, the fleet had %s to recover, but it %s", formatClock(began), formatSeconds(history.ConvergeBound), outcome)
	}
	storm.Pause(ctx, max(history.FaultTail-took, 0)+idleTime)
}
