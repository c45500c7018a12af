package gossip

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

// forgedRecords returns records that claim newer state than any node has.
func forgedRecords() []digestRecord {
	p, _ := prefixOf(testKey)
	return []digestRecord{
		{kind: recEntry, prefix: p, stamp: backend.Stamp{Gen: backend.MaxGen, ID: backend.ID{9}}, remaining: time.Hour},
		{kind: recFloor, prefix: p, stamp: backend.Stamp{Gen: backend.MaxGen}, remaining: time.Hour},
		{kind: recBackoff, prefix: p, remaining: time.Hour, code: "AUTH-003"},
	}
}

// countPeeks counts the peeks that reach a node.
func (n *testNode) countPeeks() *atomic.Int64 {
	var peeks atomic.Int64
	n.wrapHandler(func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == opPeek {
				peeks.Add(1)
			}
			next.ServeHTTP(w, r)
		})
	})
	return &peeks
}

// A member with the gossip secret can send any digest, in any member's name and at any rate.
func TestDigest_ForgeriesCostOnePeekPerSenderAndSecond(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		first := f.mustFillAll(1, backend.Stamp{})
		time.Sleep(time.Second)
		peeks := f.nodes[1].countPeeks()
		for range 1000 {
			for _, forged := range forgedRecords() {
				f.nodes[0].gossip.Gossip(forged.appendTo(beginDigest(f.nodes[1].cluster.Self().ID)))
			}
			time.Sleep(10 * time.Millisecond)
		}
		if n := peeks.Load(); n == 0 || n > 11 {
			t.Errorf("%d peeks in 10 s", n)
		}
		// A genuine floor still gets through.
		f.nodes[1].gossip.store.Raise(testKey, backend.Floor{Gen: first.Gen, TTL: time.Hour})
		f.nodes[0].gossip.Gossip(f.nodes[1].gossip.State())
		time.Sleep(time.Second + time.Millisecond)
		if f.nodes[0].gossip.store.Floor(testKey).Gen != first.Gen {
			t.Error("a genuine floor was ignored")
		}
	})
}

// The rate limit for forged records does not slow genuine ones down.
func TestDigest_GenuineRecordsArePulledWithoutDelay(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		for gen := range uint64(50) {
			f.nodes[1].gossip.store.Raise(testKey, backend.Floor{Gen: gen + 1, TTL: time.Hour})
			f.nodes[0].gossip.Gossip(f.nodes[1].gossip.State())
			time.Sleep(20 * time.Millisecond)
			if got := f.nodes[0].gossip.store.Floor(testKey).Gen; got != gen+1 {
				t.Fatalf("floor %d, want %d", got, gen+1)
			}
		}
	})
}

// Digests from many unknown senders must start only a limited number of goroutines, and must not
// block the digests of known members.
func TestDigest_PullsFromUnprovenSendersAreBounded(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		g := f.nodes[0].gossip
		for i := range 1000 {
			for _, forged := range forgedRecords() {
				g.Gossip(forged.appendTo(beginDigest(string(rune('a' + i)))))
			}
		}
		if n := len(g.pulls.bySender); n > maxUnprovenSenders {
			t.Errorf("%d senders are waited for", n)
		}
		f.nodes[1].gossip.store.Raise(testKey, backend.Floor{Gen: 1, TTL: time.Hour})
		g.Gossip(f.nodes[1].gossip.State())
		time.Sleep(20 * time.Millisecond)
		if g.store.Floor(testKey).Gen != 1 {
			t.Error("a member's digest was ignored")
		}
	})
}

// paddedPeers wraps a cluster and adds members that never respond.
type paddedPeers struct {
	Peers
	silent      []cluster.Member
	silentFirst bool             // whether they come before the real members in the order
	all         []cluster.Member // computed once, because copying a thousand members is slow
}

func withSilentMembers(p Peers, silent []cluster.Member, silentFirst bool) paddedPeers {
	return paddedPeers{p, silent, silentFirst, slices.Concat(p.Members(), silent)}
}

func (p paddedPeers) Order(key string) []cluster.Member {
	if p.silentFirst {
		return slices.Concat(p.silent, p.Peers.Order(key))
	}
	return slices.Concat(p.Peers.Order(key), p.silent)
}

func (p paddedPeers) Members() []cluster.Member { return p.all }

func (p paddedPeers) Do(req *http.Request, to cluster.Member) (*http.Response, error) {
	if slices.ContainsFunc(p.silent, func(m cluster.Member) bool { return m.ID == to.ID }) {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	return p.Peers.Do(req, to)
}

// A thousand forged members follow the real ones in the order.
func TestSilentMembers_InventedOnesCauseNoFailuresOrCalls(t *testing.T) {
	for _, n := range []int{2, 5} {
		inFleet(t, n, func(t *testing.T, f *testFleet) {
			silent := make([]cluster.Member, 1023)
			for i := range silent {
				silent[i] = cluster.Member{ID: fmt.Sprintf("%016x", i), Meta: cluster.Meta{ProtocolMin: 1, ProtocolMax: 1, AllKeys: true}}
			}
			for _, n := range f.nodes {
				n.gossip.Start(withSilentMembers(n.cluster, silent, false))
			}
			d := f.runMinuteOfLoad(func() {
				for _, n := range f.nodes {
					for i := range 30 {
						n.gossip.Gossip(forgedRecords()[i%3].appendTo(beginDigest(silent[i].ID)))
					}
				}
			})
			t.Logf("%d nodes: %+v", n, d)
			limit := membershipSettleTime + f.idp.latency + 2*minPeekTimeout + 100*time.Millisecond
			if d.failed > 0 || d.calls > 4+3 || d.slowest > limit {
				t.Errorf("%d nodes: %+v", n, d)
			}
		})
	}
}

// Departed members reappear at the front of the order, with their old credential proofs, and never
// respond.
func TestSilentMembers_DepartedOnesCauseNoFailuresOrCalls(t *testing.T) {
	inFleet(t, 8, func(t *testing.T, f *testFleet) {
		order := f.nodes[0].gossip.leaderOrder(testKey)
		var ghosts []cluster.Member
		for _, m := range order {
			if i := slices.IndexFunc(f.nodes, func(n *testNode) bool { return n.cluster.Self().ID == m.ID }); i > 0 && len(ghosts) < 4 {
				ghosts = append(ghosts, m)
				f.killNode(f.nodes[i])
			}
		}
		f.awaitMembers(len(f.liveNodes()))
		for _, n := range f.liveNodes() {
			n.gossip.Start(withSilentMembers(n.cluster, ghosts, true))
		}
		d := f.runMinuteOfLoad(nil)
		t.Logf("%+v", d)
		const trips = 100 * time.Millisecond // round trips between the live nodes
		if d.failed > 0 || d.calls > 4+3 || d.slowest > maxLeaderAttempts*(longPollTimeout+minResponseGrace)+maxPeekTimeout+2*f.idp.latency+trips {
			t.Errorf("%+v", d)
		}
	})
}

// A digest claims that its sender holds a token. If that sender does not respond, or has not proven
// the credential, callers must not be delayed by it.
func TestDigest_SilentSenderDoesNotDelayAFill(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		rogue := f.joinRogue(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		defer rogue.leave()
		f.idp.configure(func(p *fakeProvider) { p.lifetime = 20 * time.Second })
		f.mustFillAll(1, backend.Stamp{})
		for range 3 {
			for _, n := range f.nodes {
				for _, forged := range forgedRecords() {
					n.gossip.Gossip(forged.appendTo(beginDigest(rogue.cluster.Self().ID)))
				}
			}
			time.Sleep(21 * time.Second)
			began := time.Now()
			f.mustFillAll(1, backend.Stamp{})
			if took := time.Since(began); took > f.idp.latency+2*minPeekTimeout+100*time.Millisecond {
				t.Errorf("a cold get with a silent member took %v", took)
			}
		}
	})
}
