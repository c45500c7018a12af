package gossip

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/roguepeer"
	"orthanc-oauth/internal/testkit/testenv"
)

// rogueMember is a member that has the gossip secret but not the key's credential. It knows
// everything else: the keys, the stamps and the members.
type rogueMember struct {
	f       *testFleet
	cluster *cluster.Cluster
	forger  *roguepeer.Peer // created on first use

	mu      sync.Mutex
	handler http.HandlerFunc // handles the requests of other members
}

// ServeHTTP implements http.Handler.
func (rogue *rogueMember) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rogue.mu.Lock()
	handler := rogue.handler
	rogue.mu.Unlock()
	if handler != nil {
		handler(w, r)
	}
}

// randomMAC is the MAC function of a member without the credential.
func randomMAC(string, ...string) []byte { return []byte(rand.Text()) }

// joinRogue adds a rogue member to the fleet. It claims to have all keys, which puts it into every
// key's order.
func (f *testFleet) joinRogue(handler http.HandlerFunc) *rogueMember {
	f.t.Helper()
	rogue := &rogueMember{f: f, handler: handler}
	addr, keys := addrOf(100), make([]string, 65)
	for i := range keys {
		keys[i] = fmt.Sprint("key", i)
	}
	c, err := cluster.New(cluster.Config{
		Name: "thief", BindAddr: addr, BindPort: 7946, Peers: f.peers, ClusterName: "test", Secrets: [][]byte{testSecret},
		Keys: keys, MAC: randomMAC, Handler: rogue, Log: slog.New(slog.DiscardHandler), Network: f.net.Host(addr),
	})
	if err != nil {
		f.t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		f.t.Fatal(err)
	}
	rogue.cluster = c
	f.eventually(time.Minute, func() error {
		for _, n := range f.nodes {
			if got := len(n.gossip.leaderOrder(testKey)); got != len(f.nodes)+1 {
				return fmt.Errorf("%d in the order", got)
			}
		}
		return nil
	})
	return rogue
}

// newForger returns a sender of forged memberlist messages, at an address of its own.
func (f *testFleet) newForger() *roguepeer.Peer {
	f.t.Helper()
	at := netip.MustParseAddrPort(addrOf(101) + ":7946")
	conn, err := f.net.Host(addrOf(101)).ListenPacket(f.t.Context(), at)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { conn.Close() })
	l, err := roguepeer.New(conn, testSecret, "test")
	if err != nil {
		f.t.Fatal(err)
	}
	return l
}

func (rogue *rogueMember) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	rogue.cluster.Close(ctx)
}

// sendRequest sends n an unsigned request with the given headers.
func (rogue *rogueMember) sendRequest(n *testNode, op string, header map[string]string) {
	ctx, cancel := context.WithTimeout(rogue.f.t.Context(), time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, op, http.NoBody)
	if err != nil {
		rogue.f.t.Error(err)
		return
	}
	req.Header.Set(hVersion, "1")
	req.Header.Set(hKey, testKey)
	for k, v := range header {
		req.Header.Set(k, v)
	}
	if res, err := rogue.cluster.Do(req, n.cluster.Self()); err == nil {
		res.Body.Close()
	}
}

// forgeDigests gossips r to all nodes, in the rogue's own name and in the name of each node.
func (rogue *rogueMember) forgeDigests(r digestRecord) {
	r.prefix, _ = prefixOf(testKey)
	names := []string{rogue.cluster.Self().ID}
	for _, n := range rogue.f.nodes {
		names = append(names, n.cluster.Self().ID)
	}
	for _, name := range names {
		msg := r.appendTo(beginDigest(name))
		rogue.cluster.Broadcast("lie/"+name+string(r.kind), msg)
		for _, n := range rogue.f.nodes {
			n.gossip.Gossip(msg)
		}
	}
}

// heldStamp returns the stamp of the node's entry.
func (n *testNode) heldStamp() backend.Stamp {
	e, _ := n.gossip.store.Get(testKey)
	return e.Stamp
}

// unsignedResponder returns a handler that responds to every request with the given status and
// headers, without a MAC.
func unsignedResponder(a peerStatus, header map[string]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(100 * time.Millisecond)
		for k, v := range header {
			w.Header().Set(k, v)
		}
		w.Header().Set(hStatus, string(a))
	}
}

const farAhead = "1099511627775.ffffffffffffffffffffffffffffffff"

// attacks lists the misbehaviours of a rogue member. An entry's "once" function performs one round
// of the attack, and is called five times a second.
var attacks = map[string]struct {
	answer http.HandlerFunc
	once   func(rogue *rogueMember)
}{
	"floors": {
		answer: unsignedResponder(statusNone, map[string]string{hFloor: "1000000:86400000"}),
		once: func(rogue *rogueMember) {
			for _, n := range rogue.f.nodes {
				gen := n.heldStamp().Gen
				rogue.forgeDigests(digestRecord{kind: recFloor, stamp: backend.Stamp{Gen: gen}, remaining: time.Hour})
				for _, op := range []string{opPeek, opPush, opLead, opWait} {
					rogue.sendRequest(n, op, map[string]string{hFloor: fmt.Sprint(gen, ":86400000")})
				}
			}
		},
	},
	"backoffs": {
		answer: unsignedResponder(statusRefused, map[string]string{hCode: "AUTH-003", hRetry: "600000"}),
		once: func(rogue *rogueMember) {
			rogue.forgeDigests(digestRecord{kind: recBackoff, remaining: 10 * time.Minute, code: "AUTH-003"})
			for _, n := range rogue.f.nodes {
				rogue.sendRequest(n, opPush, map[string]string{hCode: "AUTH-003", hRetry: "600000"})
			}
		},
	},
	"generations far ahead": {
		answer: unsignedResponder(statusToken, map[string]string{hStamp: farAhead, hTTL: "3600000"}),
		once: func(rogue *rogueMember) {
			rogue.forgeDigests(digestRecord{kind: recEntry, stamp: backend.Stamp{Gen: backend.MaxGen - 1, ID: backend.ID{9}}, remaining: time.Hour})
			for _, n := range rogue.f.nodes {
				rogue.sendRequest(n, opPush, map[string]string{hStamp: farAhead, hTTL: "3600000"})
				rogue.sendRequest(n, opLead, map[string]string{hStale: farAhead})
			}
		},
	},
	"pending for ever": {
		answer: unsignedResponder(statusPending, map[string]string{hIntents: "0123456789abcdef"}),
		once: func(rogue *rogueMember) {
			for _, n := range rogue.f.nodes {
				rogue.sendRequest(n, opPeek, map[string]string{hIntent: "1"})
			}
		},
	},
	"acquiring for ever": {
		answer: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusProcessing)
			time.Sleep(900 * time.Millisecond)
			w.Header().Set(hStatus, string(statusAcquiring))
		},
		once: func(rogue *rogueMember) {
			for _, n := range rogue.f.nodes {
				rogue.sendRequest(n, opPeek, map[string]string{hIntent: "1"})
			}
		},
	},
	"claims that the current token is stale": {
		answer: unsignedResponder(statusNone, nil),
		once: func(rogue *rogueMember) {
			for _, n := range rogue.f.nodes {
				rogue.sendRequest(n, opLead, map[string]string{hStale: formatStamp(n.heldStamp())})
			}
		},
	},
	"rejections": {
		answer: unsignedResponder(statusNone, nil),
		once: func(rogue *rogueMember) {
			for i, n := range rogue.f.nodes {
				server := backend.Server{byte(i), byte(time.Now().UnixMilli())}
				rogue.sendRequest(n, opLead, map[string]string{hStale: formatStamp(n.heldStamp()), hRejection: server.String() + ":a"})
				rogue.sendRequest(n, opConfirm, map[string]string{hStale: formatStamp(n.heldStamp()), hRejection: server.String() + ":"})
				rogue.forgeDigests(digestRecord{kind: recRejection, stamp: n.heldStamp(), server: serverX})
			}
		},
	},
	"silence": {
		answer: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		once: func(rogue *rogueMember) {
			for _, kind := range []byte{recEntry, recFloor, recBackoff} {
				rogue.forgeDigests(digestRecord{kind: kind, stamp: backend.Stamp{Gen: 1 << 30, ID: backend.ID{9}}, remaining: time.Hour, code: "AUTH-003"})
			}
		},
	},
	"claims that all other members have left": {
		answer: unsignedResponder(statusNone, nil),
		once: func(rogue *rogueMember) {
			if rogue.forger == nil {
				rogue.forger = rogue.f.newForger()
			}
			for _, about := range rogue.f.nodes {
				for _, to := range rogue.f.nodes {
					if err := rogue.forger.Send(to.cluster.Addr(), roguepeer.LeftMessage(about.cluster.Self().ID)); err != nil {
						rogue.f.t.Error(err)
					}
				}
			}
		},
	},
	"leaving": {answer: unsignedResponder(statusLeaving, map[string]string{hFloor: "1000000:86400000", hCode: "AUTH-003", hRetry: "600000"})},
	"unknown": {answer: unsignedResponder(statusUnknown, map[string]string{hFloor: "1000000:86400000", hCode: "AUTH-003", hRetry: "600000"})},
}

// workloadStats summarizes one run of runMinuteOfLoad.
type workloadStats struct {
	gets, failed, heldBack, calls int
	slowest                       time.Duration
}

// runMinuteOfLoad makes every node use and renew tokens of 20 s for a minute, as package tokens
// would. If attack is not nil, it is called five times a second.
func (f *testFleet) runMinuteOfLoad(attack func()) (stats workloadStats) {
	f.idp.configure(func(p *fakeProvider) { p.lifetime = 20 * time.Second })
	var mu sync.Mutex
	for _, n := range f.liveNodes() {
		n.gossip.Watch(func(_ string, c backend.Change) {
			if c.Replacing.Rejection != nil {
				mu.Lock()
				stats.heldBack++
				mu.Unlock()
			}
		})
	}
	end := time.Now().Add(time.Minute)
	var all sync.WaitGroup
	for i, n := range f.liveNodes() {
		time.Sleep(time.Duration(i) * 17 * time.Millisecond)
		all.Go(func() {
			for ; time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				began := time.Now()
				e, err := n.fillNewerThan(f.t.Context(), backend.Stamp{})
				took := time.Since(began)
				if err == nil && e.TTL < 5*time.Second {
					n.fillNewerThan(f.t.Context(), e.Stamp)
				}
				mu.Lock()
				stats.gets++
				stats.slowest = max(stats.slowest, took)
				if err != nil {
					stats.failed++
				}
				mu.Unlock()
			}
		})
	}
	for attack != nil && time.Now().Before(end) {
		attack()
		time.Sleep(200 * time.Millisecond)
	}
	all.Wait()
	stats.calls = f.idp.callCount()
	return stats
}

func TestRoguePeer_TakesNoTokenAwayAndCostsNoCalls(t *testing.T) {
	testenv.SkipIfShort(t)
	var baseline workloadStats
	inFleet(t, 5, func(t *testing.T, f *testFleet) { baseline = f.runMinuteOfLoad(nil) })
	if baseline.failed > 0 || baseline.calls == 0 {
		t.Fatalf("without an attack: %+v", baseline)
	}
	t.Logf("%-24s %+v", "no attack", baseline)
	for name, a := range attacks {
		t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
			inFleet(t, 5, func(t *testing.T, f *testFleet) {
				rogue := f.joinRogue(a.answer)
				defer rogue.leave()
				stats := f.runMinuteOfLoad(func() {
					if a.once != nil {
						a.once(rogue)
					}
				})
				t.Logf("%-24s %+v", name, stats)
				if stats.failed > 0 {
					t.Errorf("%d of %d gets failed", stats.failed, stats.gets)
				}
				if stats.calls > baseline.calls+3 {
					t.Errorf("%d calls, %d without an attack", stats.calls, baseline.calls)
				}
				if stats.heldBack > 0 {
					t.Errorf("uploads were held back %d times", stats.heldBack)
				}
				synctest.Wait()
			})
		})
	}
}
