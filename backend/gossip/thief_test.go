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
)

// thief is a member that has the gossip secret and not the credential. It knows
// everything else: keys, stamps, who is there.
type thief struct {
	f       *fleet
	cluster *cluster.Cluster
	liar    *roguepeer.Liar // nil until it is needed

	mu     sync.Mutex
	answer http.HandlerFunc // to what it is asked
}

// ServeHTTP implements http.Handler.
func (th *thief) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	th.mu.Lock()
	answer := th.answer
	th.mu.Unlock()
	if answer != nil {
		answer(w, r)
	}
}

// nonsense is the MAC of somebody who has no credential.
func nonsense(string, ...string) []byte { return []byte(rand.Text()) }

// join makes a thief a member that says it has all keys: it stands in the order.
func (f *fleet) join(answer http.HandlerFunc) *thief {
	f.t.Helper()
	th := &thief{f: f, answer: answer}
	addr, keys := addrOf(100), make([]string, 65)
	for i := range keys {
		keys[i] = fmt.Sprint("key", i)
	}
	c, err := cluster.New(cluster.Config{
		Name: "thief", BindAddr: addr, BindPort: 7946, Peers: f.peers, ClusterName: "test", Secrets: [][]byte{testSecret},
		Keys: keys, MAC: nonsense, Handler: th, Log: slog.New(slog.DiscardHandler), Network: f.net.Host(addr),
	})
	if err != nil {
		f.t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		f.t.Fatal(err)
	}
	th.cluster = c
	f.eventually(time.Minute, func() error {
		for _, n := range f.nodes {
			if got := len(n.gossip.order(testKey)); got != len(f.nodes)+1 {
				return fmt.Errorf("%d in the order", got)
			}
		}
		return nil
	})
	return th
}

// liar gossips from an address of its own.
func (f *fleet) liar() *roguepeer.Liar {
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

func (th *thief) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	th.cluster.Close(ctx)
}

// tell sends a message of its own making to a node.
func (th *thief) tell(n *node, op string, header map[string]string) {
	ctx, cancel := context.WithTimeout(th.f.t.Context(), time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, op, http.NoBody)
	if err != nil {
		th.f.t.Error(err)
		return
	}
	req.Header.Set(hVersion, "1")
	req.Header.Set(hKey, testKey)
	for k, v := range header {
		req.Header.Set(k, v)
	}
	if res, err := th.cluster.Do(req, n.cluster.Self()); err == nil {
		res.Body.Close()
	}
}

// say tells everybody a record, in its own name and in that of each node.
func (th *thief) say(r record) {
	r.prefix, _ = prefixOf(testKey)
	names := []string{th.cluster.Self().ID}
	for _, n := range th.f.nodes {
		names = append(names, n.cluster.Self().ID)
	}
	for _, name := range names {
		msg := r.append(beginDigest(name))
		th.cluster.Broadcast("lie/"+name+string(r.kind), msg)
		for _, n := range th.f.nodes {
			n.gossip.Gossip(msg)
		}
	}
}

// held returns the stamp that a node holds.
func (n *node) held() backend.Stamp {
	e, _ := n.gossip.store.Get(testKey)
	return e.Stamp
}

// claims answers everything in the thief's own way, and with what any answer may
// carry.
func claims(a answer, header map[string]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(100 * time.Millisecond)
		for k, v := range header {
			w.Header().Set(k, v)
		}
		w.Header().Set(hAnswer, string(a))
	}
}

const farAhead = "1099511627775.ffffffffffffffffffffffffffffffff"

// The attacks, each repeated five times a second.
var attacks = map[string]struct {
	answer http.HandlerFunc
	once   func(th *thief)
}{
	"floors": {
		answer: claims(answerNone, map[string]string{hFloor: "1000000:86400000"}),
		once: func(th *thief) {
			for _, n := range th.f.nodes {
				gen := n.held().Gen
				th.say(record{kind: recFloor, stamp: backend.Stamp{Gen: gen}, left: time.Hour})
				for _, op := range []string{opPeek, opPush, opLead, opWait} {
					th.tell(n, op, map[string]string{hFloor: fmt.Sprint(gen, ":86400000")})
				}
			}
		},
	},
	"backoffs": {
		answer: claims(answerRefused, map[string]string{hCode: "AUTH-003", hRetry: "600000"}),
		once: func(th *thief) {
			th.say(record{kind: recBackoff, left: 10 * time.Minute, code: "AUTH-003"})
			for _, n := range th.f.nodes {
				th.tell(n, opPush, map[string]string{hCode: "AUTH-003", hRetry: "600000"})
			}
		},
	},
	"generations far ahead": {
		answer: claims(answerToken, map[string]string{hStamp: farAhead, hTTL: "3600000"}),
		once: func(th *thief) {
			th.say(record{kind: recEntry, stamp: backend.Stamp{Gen: backend.MaxGen - 1, ID: backend.ID{9}}, left: time.Hour})
			for _, n := range th.f.nodes {
				th.tell(n, opPush, map[string]string{hStamp: farAhead, hTTL: "3600000"})
				th.tell(n, opLead, map[string]string{hStale: farAhead})
			}
		},
	},
	"pending for ever": {
		answer: claims(answerPending, map[string]string{hIntents: "0123456789abcdef"}),
		once: func(th *thief) {
			for _, n := range th.f.nodes {
				th.tell(n, opPeek, map[string]string{hIntent: "1"})
			}
		},
	},
	"acquiring for ever": {
		answer: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusProcessing)
			time.Sleep(900 * time.Millisecond)
			w.Header().Set(hAnswer, string(answerAcquiring))
		},
		once: func(th *thief) {
			for _, n := range th.f.nodes {
				th.tell(n, opPeek, map[string]string{hIntent: "1"})
			}
		},
	},
	"what is held is stale": {
		answer: claims(answerNone, nil),
		once: func(th *thief) {
			for _, n := range th.f.nodes {
				th.tell(n, opLead, map[string]string{hStale: formatStamp(n.held())})
			}
		},
	},
	"complaints": {
		answer: claims(answerNone, nil),
		once: func(th *thief) {
			for i, n := range th.f.nodes {
				server := backend.Server{byte(i), byte(time.Now().UnixMilli())}
				th.tell(n, opLead, map[string]string{hStale: formatStamp(n.held()), hRefused: server.String() + ":a"})
				th.tell(n, opConfirm, map[string]string{hStale: formatStamp(n.held()), hRefused: server.String() + ":"})
				th.say(record{kind: recRefused, stamp: n.held(), server: x})
			}
		},
	},
	"silence": {
		answer: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		once: func(th *thief) {
			for _, kind := range []byte{recEntry, recFloor, recBackoff} {
				th.say(record{kind: kind, stamp: backend.Stamp{Gen: 1 << 30, ID: backend.ID{9}}, left: time.Hour, code: "AUTH-003"})
			}
		},
	},
	"everybody else is gone": {
		answer: claims(answerNone, nil),
		once: func(th *thief) {
			if th.liar == nil {
				th.liar = th.f.liar()
			}
			for _, about := range th.f.nodes {
				for _, to := range th.f.nodes {
					if err := th.liar.Tell(to.cluster.Addr(), roguepeer.Gone(about.cluster.Self().ID)); err != nil {
						th.f.t.Error(err)
					}
				}
			}
		},
	},
	"leaving": {answer: claims(answerLeaving, map[string]string{hFloor: "1000000:86400000", hCode: "AUTH-003", hRetry: "600000"})},
	"unknown": {answer: claims(answerUnknown, map[string]string{hFloor: "1000000:86400000", hCode: "AUTH-003", hRetry: "600000"})},
}

// day is what the nodes of a fleet saw in a minute.
type day struct {
	gets, failed, held, calls int
	slowest                   time.Duration
}

// minute has every node use a token of 20 s for a minute, as tokens does.
func (f *fleet) minute(attack func()) (d day) {
	f.idp.set(func(p *provider) { p.life = 20 * time.Second })
	var mu sync.Mutex
	for _, n := range f.alive() {
		n.gossip.Watch(func(_ string, c backend.Change) {
			if c.Replacing.Refused != nil {
				mu.Lock()
				d.held++
				mu.Unlock()
			}
		})
	}
	end := time.Now().Add(time.Minute)
	var all sync.WaitGroup
	for i, n := range f.alive() {
		time.Sleep(time.Duration(i) * 17 * time.Millisecond)
		all.Go(func() {
			for ; time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				began := time.Now()
				e, err := n.get(f.t.Context(), backend.Stamp{})
				took := time.Since(began)
				if err == nil && e.TTL < 5*time.Second {
					n.get(f.t.Context(), e.Stamp)
				}
				mu.Lock()
				d.gets++
				d.slowest = max(d.slowest, took)
				if err != nil {
					d.failed++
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
	d.calls = f.idp.count()
	return d
}

func TestThief_TakesNoTokenAwayAndCostsNoCalls(t *testing.T) {
	var quiet day
	inFleet(t, 5, func(t *testing.T, f *fleet) { quiet = f.minute(nil) })
	if quiet.failed > 0 || quiet.calls == 0 {
		t.Fatalf("in quiet: %+v", quiet)
	}
	t.Logf("%-24s %+v", "quiet", quiet)
	for name, a := range attacks {
		t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
			inFleet(t, 5, func(t *testing.T, f *fleet) {
				th := f.join(a.answer)
				defer th.leave()
				d := f.minute(func() {
					if a.once != nil {
						a.once(th)
					}
				})
				t.Logf("%-24s %+v", name, d)
				if d.failed > 0 {
					t.Errorf("%d of %d gets failed", d.failed, d.gets)
				}
				if d.calls > quiet.calls+3 {
					t.Errorf("%d calls, %d in quiet", d.calls, quiet.calls)
				}
				if d.held > 0 {
					t.Errorf("uploads were held back %d times", d.held)
				}
				synctest.Wait()
			})
		})
	}
}
