package gossip

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
)

// serveManyKeys configures the nodes for count keys, and returns those.
func serveManyKeys(count int, nodes ...*testNode) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("%016x%048x", i+1, 0))
	}
	for _, n := range nodes {
		n.serveKeys(fakeCredentials{fill: n.fill}, keys...)
		n.cluster.SetKeys(keys)
	}
	return keys
}

// mustFillKeys makes the nodes need all keys at once, and returns how long the last call took.
func (f *testFleet) mustFillKeys(keys []string, nodes ...*testNode) time.Duration {
	var all sync.WaitGroup
	began := time.Now()
	for _, n := range nodes {
		for _, key := range keys {
			all.Go(func() {
				if _, err := n.gossip.Fill(f.t.Context(), key, backend.Want{}, n.fill); err != nil {
					f.t.Error(err)
				}
			})
		}
	}
	all.Wait()
	return time.Since(began)
}

func (f *testFleet) wantNoSuspects() {
	f.t.Helper()
	for i, n := range f.nodes {
		if count := testutil.ToFloat64(n.gossip.metrics.suspected); count > 0 {
			f.t.Errorf("node %d has called a peer unresponsive %v times", i, count)
		}
	}
}

func TestManyKeys_CostOneRequestEach(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, nodesWithCallers, keys int
		rtt                           time.Duration
	}{
		"two nodes":             {2, 2, 50, 0},
		"five nodes":            {5, 5, 200, 0},
		"callers on one node":   {2, 1, 200, 0},
		"a round trip of 50 ms": {2, 2, 200, 50 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			if c.keys > 50 {
				testenv.SkipIfShort(t)
			}
			inFleet(t, c.nodes, func(t *testing.T, f *testFleet) {
				f.net.SetLatency(c.rtt / 2)
				f.idp.configure(func(p *fakeProvider) { p.latency = 3 * time.Second })
				keys := serveManyKeys(c.keys, f.nodes...)
				time.Sleep(10 * time.Second)
				f.mustFillKeys(keys, f.nodes[:c.nodesWithCallers]...)
				time.Sleep(5 * time.Second)
				f.wantNoSuspects()
				f.wantCalls(c.keys)
			})
		})
	}
}

func TestManyKeys_HungPeerIsSkippedWithinTwoSeconds(t *testing.T) {
	testenv.SkipIfShort(t)
	const latency = 3 * time.Second
	for _, hangsAfter := range []time.Duration{0, latency / 2} {
		inFleet(t, 2, func(t *testing.T, f *testFleet) {
			f.idp.configure(func(p *fakeProvider) { p.latency = latency })
			keys := serveManyKeys(200, f.nodes...)
			time.Sleep(10 * time.Second)
			time.AfterFunc(hangsAfter, f.nodes[1].host.Pause)
			if took := f.mustFillKeys(keys, f.nodes[0]); took > hangsAfter+2*time.Second+latency {
				t.Errorf("the peer hangs after %v, and the calls took %v", hangsAfter, took)
			}
		})
	}
}

// The receiver of a push holds it while it fetches the entry. If the pushes of two nodes took all
// connections between them, neither node could fetch anything.
func TestManyKeys_PushesInBothDirectionsArrive(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.net.SetLatency(time.Millisecond)
		keys := serveManyKeys(50, f.nodes...)
		time.Sleep(10 * time.Second)
		var fills sync.WaitGroup
		for _, n := range f.nodes {
			ledKeys := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !n.gossip.leaderOrder(key)[0].Self })
			fills.Go(func() { f.mustFillKeys(ledKeys, n) })
		}
		fills.Wait()
		time.Sleep(minPeekTimeout)
		for i, n := range f.nodes {
			if held := len(n.gossip.store.Keys()); held != len(keys) {
				t.Errorf("node %d holds %d of %d tokens", i, held, len(keys))
			}
		}
	})
}

// A delete needs several rounds of requests. If each waited behind the requests for 200 tokens, the
// command clear would time out.
func TestManyKeys_DeleteDoesNotWaitBehindRequestsForTokens(t *testing.T) {
	testenv.SkipIfShort(t)
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.idp.configure(func(p *fakeProvider) { p.latency = 5 * time.Second })
		keys := serveManyKeys(201, f.nodes...)
		time.Sleep(10 * time.Second)
		var fills sync.WaitGroup
		defer fills.Wait()
		fills.Go(func() { f.mustFillKeys(keys[1:], f.nodes[0]) })
		time.Sleep(2 * time.Second)

		began := time.Now()
		if _, err := f.nodes[0].gossip.Delete(t.Context(), keys[0]); err != nil {
			t.Fatal(err)
		}
		if took, limit := time.Since(began), maxFloorRounds*pollInterval; took > limit {
			t.Errorf("the delete took %v, want at most %v", took, limit)
		}
		f.wantNoSuspects()
	})
}

// A clear gives every key a generation. A node that knows one must still find the other leaders.
func TestManyKeys_SimultaneousStart(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, clearsFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 5)
			defer f.stop()
			f.net.SetLatency(time.Millisecond)
			var keys []string
			for range 5 {
				keys = serveManyKeys(50, f.startNode())
			}
			if clearsFirst {
				if err := f.nodes[4].gossip.Clear(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			f.mustFillKeys(keys, f.nodes...)
			f.wantCalls(len(keys))
		})
	}
}
