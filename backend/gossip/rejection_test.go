package gossip

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/taskgroup"
)

// mustHitCooldown requires a rejection report on n to fail with a cooldown error.
func (f *testFleet) mustHitCooldown(n *testNode, want backend.Want) *backend.CooldownError {
	f.t.Helper()
	e, err := n.fillWant(f.t.Context(), want)
	p, ok := errors.AsType[*backend.CooldownError](err)
	if !ok || p.Left <= 0 || p.By != *want.Rejection {
		f.t.Fatalf("rejection of %v: %v, %v, want CooldownError", want.Stale, e.Stamp, err)
	}
	return p
}

// mustReplace requires a rejection report on n to return a different token.
func (f *testFleet) mustReplace(n *testNode, want backend.Want) backend.Entry {
	f.t.Helper()
	e, err := n.fillWant(f.t.Context(), want)
	if err != nil || !want.Accepts(e) {
		f.t.Fatalf("rejection of %v: %v, %v", want.Stale, e.Stamp, err)
	}
	return e
}

// mustRefresh makes n obtain the successor of a token.
func (f *testFleet) mustRefresh(n *testNode, stale backend.Entry) backend.Entry {
	f.t.Helper()
	e, err := n.fillNewerThan(f.t.Context(), stale.Stamp)
	if err != nil {
		f.t.Fatal(err)
	}
	return e
}

// wantHeld requires every node to hold exactly the given entry.
func wantHeld(t *testing.T, want backend.Entry, nodes ...*testNode) {
	t.Helper()
	if err := checkHeld(want, nodes...); err != nil {
		t.Fatal(err)
	}
}

func checkHeld(want backend.Entry, nodes ...*testNode) error {
	for i, n := range nodes {
		if e, ok := n.gossip.store.Get(testKey); !ok || e.Stamp != want.Stamp {
			return fmt.Errorf("node %d of %d holds %v, want %v", i, len(nodes), e.Stamp, want.Stamp)
		}
	}
	return nil
}

func addrsOf(nodes ...*testNode) (out []string) {
	for _, n := range nodes {
		out = append(out, n.host.Addr().String())
	}
	return out
}

// ignoreDigests makes nodes ignore digests, which would otherwise deliver the token in a test of
// another delivery path.
func ignoreDigests(nodes ...*testNode) {
	for _, n := range nodes {
		n.serveKeys(fakeCredentials{fill: n.fill})
	}
}

// ignoreDigestsAndPushes makes nodes learn only from their own requests.
func ignoreDigestsAndPushes(nodes ...*testNode) {
	ignoreDigests(nodes...)
	for _, n := range nodes {
		n.wrapHandler(failingOp(opPush))
	}
}

func TestRejection_ManyAtOnceCostOneAcquisition(t *testing.T) {
	inFleet(t, 25, func(t *testing.T, f *testFleet) {
		bad := f.mustFillAll(1, backend.Stamp{})
		var all sync.WaitGroup
		for i, n := range f.nodes {
			want := rejectedBy(bad.Stamp, backend.Server{byte(i / 2)})
			for range 2 {
				all.Go(func() {
					if e, err := n.fillWant(t.Context(), want); err != nil || !want.Accepts(e) {
						t.Errorf("after the refusal: %v, %v", e.Stamp, err)
					}
				})
			}
		}
		all.Wait()
		f.wantCalls(2)
		time.Sleep(time.Second)
		fresh := f.mustFillAll(1, backend.Stamp{})
		if e := f.mustFillAllWant(1, rejectedBy(bad.Stamp, serverY)); e.Stamp != fresh.Stamp {
			t.Errorf("a late rejection report got %v, want %v", e.Stamp, fresh.Stamp)
		}
		f.wantCalls(2)
	})
}

func TestRejection_ReplacementTakesNoLongerThanTheProvider(t *testing.T) {
	inFleet(t, 10, func(t *testing.T, f *testFleet) {
		held := f.mustFillAll(1, backend.Stamp{})
		for i, n := range f.nodesInOrder() {
			began := time.Now()
			held = f.mustReplace(n, rejectedBy(held.Stamp, backend.Server{byte(i)}))
			if took := time.Since(began); took > f.idp.latency+30*time.Millisecond {
				t.Errorf("number %d of the order: replaced after %v, want the provider's %v and 30 ms", i, took, f.idp.latency)
			}
			time.Sleep(time.Second)
		}
	})
}

// However the replacement ends, callers that report no rejection are not affected.
func TestRejection_TokenStaysInServiceForOtherCallers(t *testing.T) {
	for name, outcome := range map[string]error{
		"the provider is slow":           nil,
		"the provider refuses":           &backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute},
		"no node can reach the provider": &backend.Refusal{Code: "NET-002", Reach: backend.Unreachable},
		"the fill fails by a bug":        errors.New("no entropy"),
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 4, func(t *testing.T, f *testFleet) {
				first := f.mustFillAll(1, backend.Stamp{})
				f.idp.configure(func(p *fakeProvider) {
					p.latency = 1500 * time.Millisecond
					p.refuse = func(int) error { return outcome }
				})
				requester, want := f.nodesInOrder()[3], rejectedBy(first.Stamp, serverX)
				stop := f.checkServiceContinues(first)
				e, err := requester.fillWant(t.Context(), want)
				stop()
				if outcome == nil {
					if err != nil || !want.Accepts(e) {
						t.Fatalf("the rejection report got %v, %v", e.Stamp, err)
					}
					return
				}
				if !errors.As(err, new(*backend.Refusal)) {
					t.Fatalf("the rejection report got %v, %v, want the refusal", e.Stamp, err)
				}
				wantHeld(t, first, f.nodes...)
				// A failed attempt starts no cooldown, so the next one waits only for the backoff.
				f.idp.configure(func(p *fakeProvider) { p.refuse = nil })
				time.Sleep(time.Minute + time.Second)
				f.mustReplace(f.nodesInOrder()[2], want)
			})
		})
	}
}

// checkServiceContinues calls Fill on every node ten times a second, until stop is called. Every
// call must return at once, with inService or a newer entry.
func (f *testFleet) checkServiceContinues(inService backend.Entry) (stop func()) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var all sync.WaitGroup
	for _, n := range f.liveNodes() {
		all.Go(func() {
			for ctx.Err() == nil {
				began := time.Now()
				e, err := n.fillNewerThan(f.t.Context(), backend.Stamp{})
				if err != nil || inService.Newer(e.Stamp) || time.Since(began) > 0 {
					f.t.Errorf("served %v after %v: %v", e.Stamp, time.Since(began), err)
				}
				taskgroup.Sleep(ctx, 100*time.Millisecond)
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

// The limit of one second counts from the acquisition. It must hold whichever node reports the
// rejection.
func TestRejection_TheNewTokenReachesEveryNodeWithinASecond(t *testing.T) {
	inFleet(t, 10, func(t *testing.T, f *testFleet) {
		var mu sync.Mutex
		when := make([]map[backend.Stamp]time.Time, len(f.nodes))
		for i, n := range f.nodes {
			when[i] = make(map[backend.Stamp]time.Time)
			n.gossip.Watch(func(_ string, c backend.Change) {
				mu.Lock()
				defer mu.Unlock()
				when[i][c.Entry.Stamp] = time.Now()
			})
		}
		token, worst := f.mustFillAll(1, backend.Stamp{}), time.Duration(0)
		time.Sleep(10 * time.Second)
		for round := range 2 * len(f.nodes) {
			n := f.nodes[round%len(f.nodes)]
			token = f.mustReplace(n, rejectedBy(token.Stamp, backend.Server{byte(round)}))
			acquired := time.Now()
			time.Sleep(3 * time.Second)
			mu.Lock()
			for i := range f.nodes {
				at, ok := when[i][token.Stamp]
				if !ok {
					t.Errorf("round %d: node %d lacks the new token after 3 s", round, i)
				}
				worst = max(worst, at.Sub(acquired))
			}
			mu.Unlock()
			time.Sleep(time.Duration(round) * 77 * time.Millisecond) // vary the phase relative to the gossip interval
		}
		t.Logf("the last node of ten holds the new token %v after it was acquired, at worst", worst)
		if worst > time.Second {
			t.Errorf("%v until the last node held the new token, want a second", worst)
		}
		f.wantCalls(1 + 2*len(f.nodes))
	})
}

// hintRecorder records the replacement hints that each node's watchers receive.
type hintRecorder struct {
	mu        sync.Mutex
	replacing []map[backend.Stamp]time.Time // per node, when each token was announced as being replaced
	refused   []time.Time                   // per node, when a failure was last announced
}

func (f *testFleet) recordHints() *hintRecorder {
	s := &hintRecorder{replacing: make([]map[backend.Stamp]time.Time, len(f.nodes)), refused: make([]time.Time, len(f.nodes))}
	for i, n := range f.nodes {
		s.replacing[i] = make(map[backend.Stamp]time.Time)
		n.gossip.Watch(func(_ string, c backend.Change) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if c.Replacing.Rejection != nil {
				s.replacing[i][c.Replacing.Stale] = time.Now()
			}
			if c.ReplacementEnded {
				s.refused[i] = time.Now()
			}
		})
	}
	return s
}

// nodesNotified returns how many nodes have learned that a token is being replaced, and when the
// last of them did.
func (r *hintRecorder) nodesNotified(stamp backend.Stamp) (n int, last time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, when := range r.replacing {
		if at, ok := when[stamp]; ok {
			n++
			if at.After(last) {
				last = at
			}
		}
	}
	return n, last
}

// While the provider is slow, every node, including the leader, holds back uploads to the same
// archive.
func TestRejection_IsAnnouncedToEveryNodeDuringTheReplacement(t *testing.T) {
	inFleet(t, 10, func(t *testing.T, f *testFleet) {
		s, worst := f.recordHints(), time.Duration(0)
		token := f.mustFillAll(1, backend.Stamp{})
		f.idp.configure(func(p *fakeProvider) { p.latency = 5 * time.Second })
		for round := range 2 * len(f.nodes) {
			time.Sleep(time.Second + time.Duration(round)*77*time.Millisecond) // vary the phase relative to the gossip interval
			began, old := time.Now(), token
			token = f.mustReplace(f.nodes[round%len(f.nodes)], rejectedBy(old.Stamp, backend.Server{byte(round)}))
			n, last := s.nodesNotified(old.Stamp)
			if n != len(f.nodes) {
				t.Errorf("round %d: %d nodes have been told", round, n)
			}
			worst = max(worst, last.Sub(began))
		}
		t.Logf("the last node of ten learns of a rejection after %v, at worst", worst)
		if worst > time.Second {
			t.Errorf("%v until the last node had been told, want a second", worst)
		}
	})
}

// Uploads have no reason to wait if the report hits a cooldown, or if the replacement already
// exists.
func TestRejection_IsNotAnnouncedIfNothingIsReplaced(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		second := f.mustReplace(f.nodes[2], rejectedBy(first.Stamp, serverX))
		time.Sleep(10 * time.Second)
		s := f.recordHints()
		f.mustHitCooldown(f.nodes[3], rejectedBy(second.Stamp, serverX))
		f.mustReplace(f.nodes[3], rejectedBy(first.Stamp, serverX))
		p, _ := prefixOf(testKey)
		late := digestRecord{kind: recRejection, prefix: p, stamp: first.Stamp, server: serverX}
		late.proof, _ = f.nodes[2].gossip.rejectionRecordMAC(testKey, late)
		f.nodes[1].gossip.Gossip(late.appendTo(beginDigest(f.nodes[2].cluster.Self().ID)))
		time.Sleep(5 * time.Second)
		for _, stamp := range []backend.Stamp{first.Stamp, second.Stamp} {
			if n, _ := s.nodesNotified(stamp); n != 0 {
				t.Errorf("%d nodes have been told that %v is being replaced", n, stamp)
			}
		}
	})
}

// Once the provider has refused, no node should keep waiting for a replacement.
func TestRejection_FailedReplacementIsAnnouncedToo(t *testing.T) {
	for name, c := range map[string]struct {
		nodes int
		err   error
	}{
		"a fleet is refused":                    {5, &backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}},
		"a lone node is refused":                {1, &backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}},
		"a lone node cannot reach the provider": {1, &backend.Refusal{Code: "NET-002", Reach: backend.Unreachable}},
		"a lone node has a fault":               {1, errors.New("no entropy")},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, c.nodes, func(t *testing.T, f *testFleet) {
				first := f.mustFillAll(1, backend.Stamp{})
				time.Sleep(time.Second)
				s := f.recordHints()
				f.idp.configure(func(p *fakeProvider) {
					p.latency = 2 * time.Second
					p.refuse = func(int) error { return c.err }
				})
				if _, err := f.nodesInOrder()[c.nodes/2].fillWant(t.Context(), rejectedBy(first.Stamp, serverX)); !errors.As(err, new(*backend.Refusal)) {
					t.Fatalf("got %v", err)
				}
				f.eventually(20*time.Second, func() error { // by the next state exchange at the latest
					s.mu.Lock()
					defer s.mu.Unlock()
					for i := range f.nodes {
						if at := s.replacing[i][first.Stamp]; at.IsZero() || !s.refused[i].After(at) {
							return fmt.Errorf("node %d was told at %v, and of the failure at %v", i, at, s.refused[i])
						}
					}
					return nil
				})
			})
		})
	}
}

func TestRejection_CooldownAppliesOnEveryNode(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		second := f.mustReplace(order[3], rejectedBy(first.Stamp, serverX))
		time.Sleep(time.Second)
		for _, n := range order {
			f.mustHitCooldown(n, rejectedBy(second.Stamp, serverX))
			if e, err := n.gossip.Get(t.Context(), testKey); err != nil || e.Stamp != second.Stamp {
				t.Fatalf("the fleet serves %v, %v, want %v", e.Stamp, err, second.Stamp)
			}
		}
		// Another archive accepted the token until now and has had no replacement, so it has no
		// cooldown.
		third := f.mustReplace(order[4], rejectedBy(second.Stamp, serverY))
		f.mustHitCooldown(order[2], rejectedBy(third.Stamp, serverY))
		f.wantCalls(3)
	})
}

func TestRejection_ConfirmationReachesTheLeader(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		second := f.mustReplace(order[3], rejectedBy(first.Stamp, serverX))
		if err := order[4].gossip.Confirm(t.Context(), testKey, second.Stamp, serverY); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		f.mustHitCooldown(order[2], rejectedBy(second.Stamp, serverX)) // the confirmation was for another archive
		if err := order[4].gossip.Confirm(t.Context(), testKey, second.Stamp, serverX); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the leader is notified in the background
		f.mustReplace(order[2], rejectedBy(second.Stamp, serverX))
		f.wantCalls(3)
	})
}

// The first node of the order cannot reach the provider, so the second node has led and holds the
// cooldown.
func TestRejection_ConfirmationReachesAFallbackLeader(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		f.idp.configure(func(p *fakeProvider) {
			p.refuse = func(n int) error {
				if f.nodes[n] == order[0] {
					return &backend.Refusal{Code: "NET-002", Reach: backend.Unreachable, RetryAfter: time.Minute}
				}
				return nil
			}
		})
		second := f.mustReplace(order[3], rejectedBy(first.Stamp, serverX))
		f.wantCalls(3)
		if err := order[3].gossip.Confirm(t.Context(), testKey, second.Stamp, serverX); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		f.mustReplace(order[4], rejectedBy(second.Stamp, serverX))
		f.wantCalls(4)
	})
}

func TestRejection_NextReportRepeatsALostConfirmation(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		leader, requester := order[0], order[3]
		second := f.mustReplace(requester, rejectedBy(first.Stamp, serverX))
		time.Sleep(time.Second)
		lost := testutil.ToFloat64(requester.gossip.metrics.peerRequests.WithLabelValues("confirm", "invalid"))
		leader.wrapHandler(failingOp(opConfirm))
		if err := requester.gossip.Confirm(t.Context(), testKey, second.Stamp, serverX); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if now := testutil.ToFloat64(requester.gossip.metrics.peerRequests.WithLabelValues("confirm", "invalid")); now != lost+1 {
			t.Fatalf("%v confirmations lost, want one", now-lost)
		}
		want := rejectedBy(second.Stamp, serverX)
		f.mustHitCooldown(requester, want)
		want.Rejection.Confirmed = true
		f.mustReplace(requester, want)
		f.wantCalls(3)
	})
}

// Rejection reports that hit a cooldown share flights with other callers, on their own node and at
// the leader. Only those reports may get the cooldown error.
func TestRejection_CooldownErrorReachesNoOtherCaller(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		order := f.nodesInOrder()
		for _, n := range order[1:] {
			f.setRTT(n.host.Addr().String(), 60*time.Millisecond) // so that flights overlap
		}
		first := f.mustFillAll(1, backend.Stamp{})
		second := f.mustReplace(order[4], rejectedBy(first.Stamp, serverX))
		time.Sleep(10 * time.Second)
		var all sync.WaitGroup
		for _, n := range order {
			for i := range 6 {
				all.Go(func() {
					time.Sleep(time.Duration(i) * 7 * time.Millisecond)
					switch i % 3 {
					case 0:
						if e, err := n.fillWant(t.Context(), rejectedBy(second.Stamp, serverX)); !errors.As(err, new(*backend.CooldownError)) && (err != nil || !e.Newer(second.Stamp)) {
							t.Errorf("too soon: %v, %v", e.Stamp, err)
						}
					case 1:
						if e, err := n.fillNewerThan(t.Context(), second.Stamp); err != nil || !e.Newer(second.Stamp) {
							t.Errorf("refresh: %v, %v", e.Stamp, err)
						}
					case 2:
						want := rejectedBy(second.Stamp, serverY)
						if e, err := n.fillWant(t.Context(), want); err != nil || !want.Accepts(e) {
							t.Errorf("another server's: %v, %v", e.Stamp, err)
						}
					}
				})
			}
		}
		all.Wait()
		f.wantCalls(3)
	})
}

// Two nodes have different views of the membership, so each asks a different node to lead.
func TestRejection_TwoLeadersAcquireOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		apart   time.Duration
		servers [2]backend.Server
	}{
		{0, [2]backend.Server{serverX, serverX}},
		{0, [2]backend.Server{serverX, serverY}},
		{time.Millisecond, [2]backend.Server{serverX, serverY}},
		{3 * time.Millisecond, [2]backend.Server{serverX, serverX}},
		{50 * time.Millisecond, [2]backend.Server{serverX, serverY}},
		{150 * time.Millisecond, [2]backend.Server{serverX, serverY}},
	} {
		t.Run(fmt.Sprint(c.apart, c.servers[0] == c.servers[1]), func(t *testing.T) {
			inFleet(t, 6, func(t *testing.T, f *testFleet) {
				for _, n := range f.nodes {
					f.setRTT(n.host.Addr().String(), 2*time.Millisecond)
				}
				bad := f.mustFillAll(1, backend.Stamp{})
				time.Sleep(5 * time.Second)
				order := f.nodesInOrder()
				var all sync.WaitGroup
				got := make([]backend.Entry, 2)
				for i, leader := range []*testNode{order[1], order[0]} { // the later node in the order begins
					all.Go(func() {
						time.Sleep(time.Duration(i) * c.apart)
						want := rejectedBy(bad.Stamp, c.servers[i])
						e, err := order[4+i].gossip.requestLead(t.Context(), leader.cluster.Self(), leadRequest{key: testKey, want: want})
						if err != nil || !want.Accepts(e) {
							t.Errorf("leader %d: %v, %v", i, e.Stamp, err)
						}
						got[i] = e
					})
				}
				all.Wait()
				f.wantCalls(2)
				if got[0].Stamp != got[1].Stamp {
					t.Errorf("two tokens: %v, %v", got[0].Stamp, got[1].Stamp)
				}
			})
		})
	}
}

func TestRejection_LeaderKilledMidReplacement_NextTakesOver(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		bad := f.mustFillAll(1, backend.Stamp{})
		time.Sleep(time.Second)
		f.idp.configure(func(p *fakeProvider) { p.latency = time.Second })
		order := f.nodesInOrder()
		done := make(chan error, 1)
		want := rejectedBy(bad.Stamp, serverX)
		go func() {
			e, err := order[4].fillWant(t.Context(), want)
			if err == nil && !want.Accepts(e) {
				err = fmt.Errorf("got %v", e.Stamp)
			}
			done <- err
		}()
		time.Sleep(500 * time.Millisecond)
		f.killNode(order[0])
		wantHeld(t, bad, order[1:]...)
		killed := time.Now()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if took := time.Since(killed); took > 2*time.Second+time.Second {
			t.Errorf("took %v after the leader's death", took)
		}
		f.wantCalls(3)
	})
}

// The provider grants the rejected token again. The caller that reported the rejection does not get
// it, but other callers do.
func TestRejection_RepeatedTokenStillServesOtherCallers(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		time.Sleep(time.Minute)
		f.idp.configure(func(p *fakeProvider) { p.fixedID = first.ID })
		order := f.nodesInOrder()
		f.mustHitCooldown(order[3], rejectedBy(first.Stamp, serverX))
		time.Sleep(time.Second)
		again := f.mustFillAll(1, first.Stamp)
		if again.ID != first.ID || again.TTL < 59*time.Minute {
			t.Errorf("got %v for %v, want the same token with the later of the two expiries", again.Stamp, again.TTL)
		}
		for _, n := range order {
			f.mustHitCooldown(n, rejectedBy(first.Stamp, serverX))
			f.mustHitCooldown(n, rejectedBy(again.Stamp, serverX))
			if b := n.gossip.store.Backoff(testKey); b != nil {
				t.Errorf("a repeated token caused a refusal: %v", b)
			}
		}
		f.wantCalls(2)
	})
}

// A digest or a push delivers the rejected token again, while the report is waiting for an
// unresponsive leader.
func TestRejection_RepeatedTokenFromAPeerDoesNotEndTheWait(t *testing.T) {
	inFleet(t, 6, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		time.Sleep(time.Second)
		order := f.nodesInOrder()
		requester := order[5]
		order[0].host.Pause()
		go func() {
			time.Sleep(200 * time.Millisecond)
			e := first
			e.Gen++
			if err := requester.gossip.validateAndMerge(testKey, e); err != nil {
				t.Error(err)
			}
		}()
		f.mustReplace(requester, rejectedBy(first.Stamp, serverX))
		f.wantCalls(2)
		order[0].host.Resume()
	})
}

func TestRejection_SlowLeaderIsNotASuspect(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		e := f.mustFillAll(1, backend.Stamp{})
		synctest.Wait()
		order := f.nodesInOrder()
		f.setRTT(order[2].host.Addr().String(), 600*time.Millisecond)
		next := f.mustReplace(order[2], rejectedBy(e.Stamp, serverX))
		if err := order[2].gossip.Confirm(t.Context(), testKey, next.Stamp, serverX); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if order[2].gossip.suspects.has(order[0].cluster.Self().ID) {
			t.Error("a leader that answers within a second and a half is suspected")
		}
		f.mustReplace(order[1], rejectedBy(next.Stamp, serverX)) // the confirmation has arrived
		f.wantCalls(3)
	})
}

// Each side of a partition holds a live token, and the provider revokes both.
//
//  1. The side with the key's leader replaces its token, which starts the cooldown at the leader.
//
//  2. The partition heals, and all nodes adopt the other side's token, whose generation is higher.
//
//  3. That token is rejected too. It must be replaced at once, because it is not the result of the
//     earlier replacement.
//
//  4. The token after that follows two rejections, so the cooldown applies to it.
func TestRejection_TokenOfTheOtherPartitionSkipsTheCooldown(t *testing.T) {
	inFleet(t, 6, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		left, right := addrsOf(order[:3]...), addrsOf(order[3:]...)
		f.net.Partition(left, right)
		f.awaitMembers(3)
		other := f.mustRefresh(order[5], f.mustRefresh(order[5], first))
		time.Sleep(time.Minute)
		f.mustReplace(order[0], rejectedBy(first.Stamp, serverX))
		f.net.Heal(left, right)
		f.awaitMembers(6)
		f.eventually(time.Minute, func() error { // a node may miss the broadcast and have to wait for its next state exchange
			entries, errs := f.fillAllWant(1, backend.Want{Stale: first.Stamp})
			for _, e := range entries {
				if e.Stamp != other.Stamp {
					errs = append(errs, fmt.Errorf("adopted %v, want %v", e.Stamp, other.Stamp))
				}
			}
			return errors.Join(errs...)
		})
		next := f.mustReplace(order[4], rejectedBy(other.Stamp, serverX))
		f.wantCalls(5)
		f.mustHitCooldown(order[4], rejectedBy(next.Stamp, serverX))
		time.Sleep(2 * backend.MinCooldown)
		f.mustReplace(order[3], rejectedBy(next.Stamp, serverX))
	})
}

// As in the previous test, but the rejection arrives before the leader knows the other side's
// token. The leader learns its age from its peers.
func TestRejection_TokenUnknownToTheLeaderSkipsTheCooldown(t *testing.T) {
	inFleet(t, 6, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		left, right := addrsOf(order[:3]...), addrsOf(order[3:]...)
		f.net.Partition(left, right)
		f.awaitMembers(3)
		other := f.mustRefresh(order[5], f.mustRefresh(order[5], first))
		time.Sleep(time.Minute)
		f.mustReplace(order[0], rejectedBy(first.Stamp, serverX))
		ignoreDigestsAndPushes(order[:3]...)
		f.net.Heal(left, right)
		f.awaitMembers(6)
		if _, ok := order[0].gossip.store.Newer(testKey, backend.Want{Stale: other.Stamp}); ok || order[0].gossip.store.Highest(testKey) >= other.Gen {
			t.Fatal("the leader knows the other token already")
		}
		f.mustReplace(order[4], rejectedBy(other.Stamp, serverX))
		f.wantCalls(5)
	})
}

// The leader has replaced a token for archive X, and another node has replaced it again without the
// leader's knowledge. X rejects the leader's token during the cooldown, and must get the newer one.
func TestRejection_DuringACooldownFindsAPeersToken(t *testing.T) {
	inFleet(t, 6, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		second := f.mustReplace(order[4], rejectedBy(first.Stamp, serverX))
		time.Sleep(time.Second)
		ignoreDigests(order...)
		third := second
		third.Stamp = backend.Stamp{Gen: second.Gen + 1, ID: backend.NewID()}
		if err := order[2].gossip.validateAndMerge(testKey, third); err != nil {
			t.Fatal(err)
		}
		if e := f.mustReplace(order[4], rejectedBy(second.Stamp, serverX)); e.Stamp != third.Stamp {
			t.Errorf("got %v, want %v", e.Stamp, third.Stamp)
		}
		f.wantCalls(2)
	})
}

// After a delete there is no live token, so a new one is needed anyway. A rejection report
// therefore gets it without waiting for the cooldown.
func TestRejection_DeletedTokenSkipsTheCooldown(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		second := f.mustReplace(order[4], rejectedBy(first.Stamp, serverX))
		time.Sleep(time.Second)
		if _, err := order[3].gossip.Delete(t.Context(), testKey); err != nil {
			t.Fatal(err)
		}
		f.mustReplace(order[4], rejectedBy(second.Stamp, serverX))
		f.wantCalls(3)
	})
}

// During a backoff, a node that reports a rejected token gets the provider's last error, unless a
// peer holds a different token.
func TestRejection_DuringABackoffFindsAPeersToken(t *testing.T) {
	inFleet(t, 5, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		order := f.nodesInOrder()
		time.Sleep(time.Second)
		ignoreDigests(order...)
		startBackoff(order[4], 30*time.Second)
		var r *backend.Refusal
		if _, err := order[4].fillWant(t.Context(), rejectedBy(first.Stamp, serverX)); !errors.As(err, &r) {
			t.Fatalf("got %v, want the refusal", err)
		}
		time.Sleep(backoffPeekInterval)
		second := first
		second.Stamp = backend.Stamp{Gen: first.Gen + 1, ID: backend.NewID()}
		if err := order[1].gossip.validateAndMerge(testKey, second); err != nil {
			t.Fatal(err)
		}
		if e := f.mustReplace(order[4], rejectedBy(first.Stamp, serverX)); e.Stamp != second.Stamp {
			t.Errorf("got %v, want %v", e.Stamp, second.Stamp)
		}
		f.wantCalls(1)
	})
}

// After a caller gives up, the replacement continues and serves the next callers.
func TestRejection_ReplacementContinuesAfterTheCallerGivesUp(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		f.idp.configure(func(p *fakeProvider) { p.latency = 3 * time.Second })
		requester := f.nodesInOrder()[2]
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := requester.fillWant(ctx, rejectedBy(first.Stamp, serverX)); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v", err)
		}
		f.mustReplace(requester, rejectedBy(first.Stamp, serverX))
		f.wantCalls(2)
	})
}
