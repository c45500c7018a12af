//go:build chaos

package sim

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/tokens/provider"
)

var stepFlag = flag.Duration("sim.step", 4*time.Millisecond, "step between the moments of an acquisition at which the leader is stopped")

// leadTime is longer than a leader needs for one acquisition in these fleets, from the peer's
// request to the last copy of the token.
const leadTime = 48 * time.Millisecond

// TestCrash_OfALeaderAtEveryMoment stops the leader at every moment of an acquisition. The next
// node must take over, and at most one acquisition may be lost (chaos/faults.md, 3).
func TestCrash_OfALeaderAtEveryMoment(t *testing.T) {
	for _, how := range []stopMode{kill, crash, leave} {
		for at := time.Duration(0); at < leadTime; at += *stepFlag * slowdown {
			t.Run(fmt.Sprintf("%v/%v", how, at), func(t *testing.T) {
				t.Parallel()
				checkLeaderStopAt(t, how, at)
			})
		}
	}
}

func checkLeaderStopAt(t *testing.T, how stopMode, at time.Duration) {
	o := healthyFleet(5).modified(func(o *fleetOptions) { o.latency = 20 * time.Millisecond })
	var err error
	var took time.Duration
	w := simulate(t, o, func(w *simWorld) {
		w.suspendLoad(true)
		time.Sleep(3 * time.Second)
		order := w.leaderOrder(0)
		first, last := order[0].node, order[4]
		w.tasks.Go(func() {
			time.Sleep(at)
			w.instantFault(how.String(), false, func() { first.stop(how) })
		})
		began := w.now()
		err = last.queryFirstServer(0)
		took = w.now() - began
		time.Sleep(5 * time.Second)
		first.start()
		time.Sleep(time.Second)
	})
	switch n := len(w.idp.grants); {
	case err != nil:
		t.Errorf("get: %v", err)
	case took > 2*time.Second+w.o.latency+100*time.Millisecond:
		t.Errorf("get took %v", took)
	case n > 2, how == leave && n > 1:
		t.Errorf("%d acquisitions", n)
	}
}

// The leader crashes during its token request, and the provider never answers the next leader.
// Nobody else may ask until that request has timed out, so the one acquisition that the crash costs
// comes long after both faults have ended.
func TestCrash_OfALeaderBeforeASilentProvider(t *testing.T) {
	t.Parallel()
	o := healthyFleet(5).modified(func(o *fleetOptions) { o.latency = time.Second })
	var silentSince time.Duration
	w := simulate(t, o, func(w *simWorld) {
		// The first token request waits for the membership to settle, which takes a random time.
		for w.currentGrant(0) == nil && w.now() < convergeWithin {
			time.Sleep(o.latency / 10)
		}
		first := w.leader()
		silentSince = w.now()
		w.withFault("idp-silent", true, 5*time.Second, func() func() {
			w.setIdP(func(p *fakeProvider) { p.failure.silent = true })
			w.instantFault(kill.String(), false, func() { first.stop(kill) })
			return func() { w.setIdP(func(p *fakeProvider) { p.failure.silent = false }) }
		})
		time.Sleep(provider.DefaultTimeout + 10*time.Second)
	})
	if n := len(w.idp.grants); n != 2 {
		t.Fatalf("%d acquisitions, want the lost one and its replacement", n)
	}
	waited := w.idp.grants[1].grantedAt - silentSince
	if waited < provider.DefaultTimeout || waited > provider.DefaultTimeout+10*time.Second {
		t.Errorf("the replacement came after %v, want it soon after the timeout of %v", waited, provider.DefaultTimeout)
	}
}
