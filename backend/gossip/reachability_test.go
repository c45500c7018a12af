package gossip

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/taskgroup"
)

// pathFault is a network fault between one node and the provider. A token request fails with
// refusal after the given time.
type pathFault struct {
	refusal backend.Refusal
	after   time.Duration
}

var pathFaults = map[string]pathFault{
	"the handshake is reset":                 {backend.Refusal{Code: "NET-002", Reach: backend.Unreachable}, 20 * time.Millisecond},
	"all packets are dropped":                {backend.Refusal{Code: "NET-001", Reach: backend.Unreachable}, 3 * time.Second},
	"the proxy refuses CONNECT":              {backend.Refusal{Code: "NET-002", Reach: backend.Unreachable}, 5 * time.Millisecond},
	"the name does not resolve":              {backend.Refusal{Code: "NET-002", Reach: backend.Unreachable}, time.Second},
	"a middlebox responds with an HTML page": {backend.Refusal{Code: "TOK-005", Reach: backend.Unanswered, RetryAfter: 5 * time.Second}, 100 * time.Millisecond},
	"a middlebox always responds with 502":   {backend.Refusal{Code: "AUTH-003", Reach: backend.Unanswered}, 100 * time.Millisecond},
}

// providerPaths simulates the network between each node and the provider, with faults for some
// nodes.
type providerPaths struct {
	mu      sync.Mutex
	f       *testFleet
	faults  map[*testNode]pathFault
	granted map[*testNode]int
	probes  int
}

func newProviderPaths(f *testFleet) *providerPaths {
	w := &providerPaths{f: f, faults: make(map[*testNode]pathFault), granted: make(map[*testNode]int)}
	f.idp.configure(func(p *fakeProvider) { p.latency, p.refuse = 0, w.handleTokenRequest })
	return w
}

func (p *providerPaths) injectFault(d pathFault, nodes ...*testNode) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range nodes {
		p.faults[n] = d
	}
}

func (p *providerPaths) grantedTo(n *testNode) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.granted[n]
}

func (p *providerPaths) probeCount() int { p.mu.Lock(); defer p.mu.Unlock(); return p.probes }

func (p *providerPaths) clearFaults() { p.mu.Lock(); defer p.mu.Unlock(); clear(p.faults) }

func (p *providerPaths) faultOf(n *testNode) (pathFault, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d, ok := p.faults[n]
	return d, ok
}

func (p *providerPaths) handleTokenRequest(i int) error {
	n := p.f.nodes[i]
	d, ok := p.faultOf(n)
	if !ok {
		time.Sleep(100 * time.Millisecond)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.granted[n]++
		return nil
	}
	time.Sleep(d.after)
	r := d.refusal
	r.Probe = func(context.Context) error {
		p.mu.Lock()
		p.probes++
		p.mu.Unlock()
		if now, still := p.faultOf(n); still && now.refusal.Reach == backend.Unreachable {
			time.Sleep(now.after)
			return errors.New("still")
		}
		return nil
	}
	return &r
}

// totalGrants returns the number of tokens granted to all nodes together.
func (p *providerPaths) totalGrants() (sum int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.granted {
		sum += n
	}
	return sum
}

// timedFill makes n obtain an entry newer than stale, and returns it with the time that this took.
func (f *testFleet) timedFill(n *testNode, stale backend.Stamp) (backend.Entry, time.Duration) {
	f.t.Helper()
	began := time.Now()
	e, err := n.fillNewerThan(f.t.Context(), stale)
	if err != nil {
		f.t.Errorf("after %v: %v", time.Since(began), err)
	}
	return e, time.Since(began)
}

// The provider is healthy, and only the path between it and the leader is faulty.
func TestFill_LeadersLocalFailureIsNotAProviderRefusal(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, d := range pathFaults {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 5, func(t *testing.T, f *testFleet) {
				w := newProviderPaths(f)
				order := f.nodesInOrder()
				leader, healthy := order[0], order[3]
				w.injectFault(d, leader)
				e, took := f.timedFill(healthy, backend.Stamp{})
				if took > 4100*time.Millisecond {
					t.Errorf("the first took %v, want at most 4 s beyond the provider's 0.1 s", took)
				}
				for n := 2; n < 11; n++ {
					time.Sleep(7 * time.Second)
					requester := healthy
					if n%3 == 0 {
						requester = leader
					}
					if e, took = f.timedFill(requester, e.Stamp); took > 600*time.Millisecond {
						t.Errorf("number %d took %v, want at most 0.5 s beyond the provider's", n, took)
					}
					if w.totalGrants() != n {
						t.Fatalf("%d grants for %d acquisitions", w.totalGrants(), n)
					}
				}
				w.clearFaults()
				time.Sleep(2 * time.Minute)
				e, _ = f.timedFill(healthy, e.Stamp)
				if w.grantedTo(leader) != 1 {
					t.Errorf("the leader can reach the provider again, but does not lead")
				}
			})
		})
	}
}

// The provider accepts connections from every node, but never responds.
func TestFill_NoResponseForAnyNodeMeansProviderDown(t *testing.T) {
	inFleet(t, 10, func(t *testing.T, f *testFleet) {
		w := newProviderPaths(f)
		w.injectFault(pathFault{backend.Refusal{Code: "NET-001", Reach: backend.Unanswered}, 9500 * time.Millisecond}, f.nodes...)
		var mu sync.Mutex
		var gets int
		var waited time.Duration
		var users sync.WaitGroup
		end := time.Now().Add(3 * time.Minute)
		for _, n := range f.nodes {
			users.Go(func() {
				for time.Now().Before(end) {
					began := time.Now()
					if _, err := n.fillNewerThan(t.Context(), backend.Stamp{}); err == nil {
						t.Error("Fill succeeded, want an error")
					}
					mu.Lock()
					gets++
					waited += time.Since(began)
					mu.Unlock()
					time.Sleep(250 * time.Millisecond)
				}
			})
		}
		users.Wait()
		mean := waited / time.Duration(gets)
		t.Logf("%d fills, %d gets, mean %v", f.idp.callCount(), gets, mean)
		// A request takes 9.5 s, and callers fail at once during the 4 s until the next one.
		if f.idp.callCount() > 15 || mean > 700*time.Millisecond {
			t.Errorf("%d fills, a failing get takes %v; want at most 15 and 0.7 s", f.idp.callCount(), mean)
		}
		w.clearFaults()
		time.Sleep(2 * time.Minute)
		if _, took := f.timedFill(f.nodes[7], backend.Stamp{}); took > time.Second {
			t.Errorf("the provider is back, and a get takes %v", took)
		}
	})
}

// A slow provider still gets only one request per token.
func TestFill_SlowProviderIsAskedOnce(t *testing.T) {
	for _, latency := range []time.Duration{4 * time.Second, 7 * time.Second, 9 * time.Second} {
		inFleet(t, 3, func(t *testing.T, f *testFleet) {
			f.idp.configure(func(p *fakeProvider) { p.latency = latency })
			var users sync.WaitGroup
			for _, n := range f.nodes {
				users.Go(func() { _, _ = f.timedFill(n, backend.Stamp{}) })
			}
			users.Wait()
			if f.idp.callCount() != 1 {
				t.Errorf("%v: %d calls, want 1", latency, f.idp.callCount())
			}
		})
	}
}

// An unreachable provider is probed in the background, about every 5 s while callers have no token.
func TestReachability_UnreachableProviderGetsProbesAndNoTokenRequests(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *testFleet) {
		w, alone := newProviderPaths(f), f.nodes[0]
		w.injectFault(pathFaults["all packets are dropped"], alone)
		for range 600 {
			if _, err := alone.fillNewerThan(t.Context(), backend.Stamp{}); err == nil {
				t.Fatal("Fill succeeded, want an error")
			}
			time.Sleep(time.Second)
		}
		if probes := w.probeCount(); f.idp.callCount() != 1 || probes < 75 || probes > 95 {
			t.Errorf("%d fills and %d probes in ten minutes, want 1 and a pause of 4 to 5 s after each probe of 3 s", f.idp.callCount(), probes)
		}
		w.clearFaults()
		time.Sleep(8 * time.Second)
		f.timedFill(alone, backend.Stamp{})
	})
}

// A starting node knows no peers yet, and meets them while its own slow token request is failing.
func TestFill_MembersThatJoinDuringAFlightAreTried(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		at := addrOf(len(f.nodes))
		for _, n := range f.nodes {
			f.net.Cut(at, n.host.Addr().String())
			f.net.Cut(n.host.Addr().String(), at)
		}
		w := newProviderPaths(f)
		late := f.startNode()
		w.injectFault(pathFaults["all packets are dropped"], late)
		go func() {
			time.Sleep(1500 * time.Millisecond)
			for _, n := range f.nodes[:3] {
				f.net.Join(at, n.host.Addr().String())
				f.net.Join(n.host.Addr().String(), at)
			}
		}()
		if _, took := f.timedFill(late, backend.Stamp{}); took < 3*time.Second {
			t.Errorf("took %v: the node did not try the provider itself", took)
		}
	})
}

// Many nodes lead at once if many cannot reach the provider. If one of them stays undecided, the
// others must not all stop waiting and acquire at the same time.
func TestLead_LeadersThatSkipAnUndecidedOneStillWaitForEachOther(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, undecided := range []int{0, 2, 6} {
		inFleet(t, 7, func(t *testing.T, f *testFleet) {
			stale := f.mustFillAll(1, backend.Stamp{}).Stamp
			f.idp.configure(func(p *fakeProvider) { p.latency = 3 * time.Second })
			order, began := f.nodesInOrder(), time.Now()
			defer order[undecided].gossip.flightStates.begin(testKey).end()
			var leaders sync.WaitGroup
			for i, n := range order {
				if i != undecided {
					leaders.Go(func() {
						if _, err := n.gossip.lead(t.Context(), leadRequest{key: testKey, want: backend.Want{Stale: stale}, fill: f.idp.fillFor(i)}); err != nil {
							t.Error(err)
						}
					})
				}
			}
			leaders.Wait()
			if calls, took := f.idp.callCount()-1, time.Since(began); calls != 1 || took > backend.FlightBudget {
				t.Errorf("number %d is undecided: %d acquisitions in %v", undecided, calls, took)
			}
		})
	}
}

// The nodes that try next have all waited for each other before, in the flights that failed.
func TestFill_NodesWithSlowConnectionsTryOneAtATime(t *testing.T) {
	for range 2 { // the sequence of leaders is random
		inFleet(t, 16, func(t *testing.T, f *testFleet) {
			stale := f.mustFillAll(1, backend.Stamp{}).Stamp
			w, order := newProviderPaths(f), f.nodesInOrder()
			w.injectFault(pathFaults["all packets are dropped"], f.nodes...)
			f.killNode(order[0])
			time.AfterFunc(20*time.Second, w.clearFaults)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var users sync.WaitGroup
			for i, n := range order[1:] {
				users.Go(func() {
					for pause := time.Duration(i*7%15) * 270 * time.Millisecond; taskgroup.Sleep(ctx, pause); pause = 500 * time.Millisecond {
						if _, err := n.fillNewerThan(ctx, stale); err == nil {
							return
						}
					}
				})
			}
			users.Wait()
			f.idp.configure(func(p *fakeProvider) {
				if p.maxInFlight != 1 || w.totalGrants() != 1 || ctx.Err() != nil {
					t.Errorf("%d tried at once, %d grants, %v", p.maxInFlight, w.totalGrants(), ctx.Err())
				}
			})
		})
	}
}
