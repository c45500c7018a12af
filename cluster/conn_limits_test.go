package cluster

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/waitfor"
)

// An attacker holds 2,000 idle connections from the address of a peer. The peer must still be able
// to connect, which requires the node to evict old connections instead of refusing new ones.
func TestUnauthenticatedConns_DoNotLockOutAPeerAtTheSameAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		nodes := fleet.startNodes(2)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		host := nodes[1].transport.network
		stop := make(chan struct{})
		defer close(stop)
		for range 200 {
			go func() {
				for {
					c, err := host.Dial(context.Background(), nodes[0].Addr())
					if err == nil {
						_, _ = c.Read(make([]byte, 1)) // idle until it is evicted or times out
						_ = c.Close()
					}
					select {
					case <-stop:
						return
					case <-time.After(rand.N(5 * time.Second)):
					}
				}
			}()
		}
		failed, full := 0, 0
		for range 20 {
			time.Sleep(rand.N(time.Second))
			nodes[1].client.Load().CloseIdleConnections()
			if postAndCheck(t.Context(), nodes[1], nodes[0], "x") != nil {
				failed++
			}
			pending := &nodes[0].transport.unauthenticated
			pending.mu.Lock()
			n := len(pending.all)
			pending.mu.Unlock()
			if n > maxUnauthenticatedPerAddr {
				t.Fatalf("%d unauthenticated connections from one address", n)
			}
			if n >= maxUnauthenticatedPerAddr-1 { // the fresh dial has just freed its slot
				full++
			}
		}
		if failed > 2 || full < 10 {
			t.Errorf("%d of 20 new dials failed; the unauthenticated connections were at their limit %d times", failed, full)
		}
	})
}

// When a large fleet needs a token, all its nodes connect to the leader at once.
func TestUnauthenticatedConns_AnEvictedMemberRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		fleet.net.SetLatency(10 * time.Millisecond)
		nodes := fleet.startNodes(2)
		defer fleet.closeAll()
		waitfor.Success(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		for _, later := range []time.Duration{time.Millisecond, 15 * time.Millisecond} { // before and after the caller's handshake ends
			nodes[1].client.Load().CloseIdleConnections()
			for i := range maxUnauthenticated {
				time.AfterFunc(later, func() {
					if c, err := fleet.net.Host(nodeIP(100+i)).Dial(t.Context(), nodes[0].Addr()); err == nil {
						time.Sleep(5 * time.Millisecond)
						_ = c.Close()
					}
				})
			}
			if err := postAndCheck(t.Context(), nodes[1], nodes[0], "x"); err != nil {
				t.Errorf("the others come %v later: %v", later, err)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestUnauthenticatedConns_EachMemberOfAnAddressHasItsShare(t *testing.T) {
	first := startLoopbackNode(t)
	for range 2 {
		if err := startLoopbackNode(t).joinAddr(first.Addr()); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, func() error { return checkMemberCount(3, first) })
	for addr, want := range map[netip.Addr]int{first.Addr().Addr(): 3 * maxUnauthenticatedPerAddr, netip.MustParseAddr(nodeIP(0)): maxUnauthenticatedPerAddr} {
		conns := unauthenticatedConns{membersAt: first.transport.unauthenticated.membersAt}
		for range maxUnauthenticated {
			conns.admit(&trackedConn{from: addr})
		}
		if len(conns.all) != want {
			t.Errorf("%d connections from %v, want %d", len(conns.all), addr, want)
		}
	}
}

func TestUnauthenticatedConns_EvictTheOldestFromTheSameAddress(t *testing.T) {
	var s unauthenticatedConns
	at := func(i int) netip.Addr { return netip.MustParseAddr(nodeIP(i)) }
	add := func(i int) (w, evicted *trackedConn) {
		w = &trackedConn{from: at(i)}
		return w, s.admit(w)
	}
	first, _ := add(0)
	for range maxUnauthenticatedPerAddr - 1 {
		if _, evicted := add(0); evicted != nil {
			t.Fatal("evicted below the bound")
		}
	}
	if _, evicted := add(0); evicted != first {
		t.Fatal("did not evict the oldest connection from the address")
	}
	for i := 1; len(s.all) < maxUnauthenticated; i++ {
		add(i)
	}
	mine, _ := s.oldestFrom(at(3)), 0
	if _, evicted := add(3); evicted != mine {
		t.Fatal("at the total limit: did not evict the oldest connection from the new one's address")
	}
	busiest := s.oldestFrom(at(0))
	if _, evicted := add(999); evicted != busiest {
		t.Fatal("at the total limit: did not evict from the busiest address")
	}
	if len(s.all) != maxUnauthenticated {
		t.Fatalf("%d strangers", len(s.all))
	}
	for len(s.all) > 0 {
		s.release(s.all[0])
	}
	if len(s.count) != 0 {
		t.Fatalf("addresses left: %v", s.count)
	}
}

func TestPeerConns_AreBoundedPerPeerAndReleased(t *testing.T) {
	var h peerConns
	admit := func(w *trackedConn, id string) bool { _, ok := h.admit(w, id); return ok }
	var list []*trackedConn
	for range maxInboundPerPeer {
		w := &trackedConn{}
		if !admit(w, "a") {
			t.Fatal("refused below the bound")
		}
		list = append(list, w)
	}
	if admit(&trackedConn{}, "a") {
		t.Fatal("admitted above the bound")
	}
	if !admit(&trackedConn{epoch: 1}, "b") {
		t.Fatal("one peer's connections locked another peer out")
	}
	if !admit(&trackedConn{epoch: 1, from: netip.MustParseAddr("10.0.0.1")}, "a") {
		t.Fatal("an impostor with a peer's id locked that peer out")
	}
	if n := len(h.olderThan(1)); n != maxInboundPerPeer {
		t.Fatalf("%d connections of an older keyring", n)
	}
	for _, w := range list {
		h.release(w)
		h.release(w)
	}
	if h.total != 2 || len(h.byPeer) != 2 {
		t.Fatalf("left: %d, %v", h.total, h.byPeer)
	}
}

func TestPeerConns_EvictFromTheBusiestAddress(t *testing.T) {
	var h peerConns
	peer, rogue := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	h.admit(&trackedConn{from: peer}, "peer")
	for range maxInboundTotal + 100 {
		h.admit(&trackedConn{from: rogue}, newID())
	}
	evict, ok := h.admit(&trackedConn{from: peer}, "another")
	if !ok || evict == nil || evict.from != rogue || h.total != maxInboundTotal {
		t.Errorf("admitted %v, evicted %v, %d connections in total", ok, evict, h.total)
	}
	if len(h.byPeer[peerConnKey{"peer", peer}]) != 1 {
		t.Error("a genuine peer was evicted for the attacker")
	}
}
