package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestKey_AnotherSecretNeverJoinsAndIsCountedOnBothSides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(2)
		defer l.closeAll()
		wrong := l.startNode(2, func(c *Config) { c.Secrets = [][]byte{testSecret(9)} })
		other := l.startNode(3, func(c *Config) { c.ClusterName = "staging" })
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(2, nodes...), checkMemberCount(1, wrong, other)); err != nil {
			t.Error(err)
		}
		for _, c := range []*Cluster{wrong, other} {
			if s := c.Status(); s.Joined || s.Refused["refused client key"] == 0 || s.JoinError == "" {
				t.Errorf("the stranger: %+v", s)
			}
		}
		if s := nodes[0].Status(); s.Refused["refused server key"] == 0 {
			t.Errorf("the member: %+v", s.Refused)
		}
		if err := postAndCheck(t.Context(), nodes[0], nodes[1], "undisturbed"); err != nil {
			t.Error(err)
		}
		if err := postAndCheck(t.Context(), wrong, nodes[0], "x"); !errors.Is(err, errWrongKey) {
			t.Errorf("a request without the key: %v", err)
		}
	})
}

func TestReadSecrets_ReadsWhatKeygenWritesAndSaysWhatIsWrong(t *testing.T) {
	encode := base64.StdEncoding.EncodeToString
	one, two := encode(testSecret(1)), encode(testSecret(2))
	for content, wrong := range map[string]string{
		one + "\r\n\n" + two + "\n": "",
		"\ufeff" + one + "\n" + two: "",
		string(testSecret(200)):     "is not base64",
		encode(testSecret(1)[1:]):   "31 bytes",
		"\n\n":                      "is empty",
		strings.Repeat(one+"\n", 4): "4 secrets",
		"\xff\xfe" + strings.Join(strings.Split(one, ""), "\x00"): "UTF-16",
	} {
		file := filepath.Join(t.TempDir(), "gossip.key")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		switch got, err := ReadSecrets(file); {
		case wrong == "" && (err != nil || !slices.EqualFunc(got, [][]byte{testSecret(1), testSecret(2)}, bytes.Equal)):
			t.Errorf("%q: %x, %v", content, got, err)
		case wrong != "" && (err == nil || !strings.Contains(err.Error(), wrong) || !strings.Contains(err.Error(), file)):
			t.Errorf("%q: error %v, want %q", content, err, wrong)
		}
	}
}

// rawDial opens a TLS connection with the given configuration, without using a Cluster.
func rawDial(ctx context.Context, l *testFleet, from string, to *Cluster, cfg *tls.Config) error {
	raw, err := l.net.Host(from).Dial(ctx, to.Addr())
	if err != nil {
		return err
	}
	c := tls.Client(raw, cfg)
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if err := c.HandshakeContext(ctx); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1)) // A TLS 1.3 client learns of a refusal only when it reads.
	return err
}

func TestTLS_RefusesClientsWithoutProtocolCertificateOrTLS13(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		c := l.startNode(0)
		defer l.closeAll()
		keys := testKeyring(t, "default", testSecret(1))
		good := func() *tls.Config {
			return &tls.Config{
				InsecureSkipVerify: true, Certificates: []tls.Certificate{keys.leaf},
				NextProtos: []string{alpnHTTP}, MinVersion: tls.VersionTLS12,
			}
		}
		for name, change := range map[string]func(*tls.Config){
			"no protocol":      func(c *tls.Config) { c.NextProtos = nil },
			"another protocol": func(c *tls.Config) { c.NextProtos = []string{"h2"} },
			"no certificate":   func(c *tls.Config) { c.Certificates = nil },
			"TLS 1.2":          func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 },
			"another key":      func(c *tls.Config) { c.Certificates = []tls.Certificate{testKeyring(t, "default", testSecret(2)).leaf} },
		} {
			cfg := good()
			change(cfg)
			start := time.Now()
			if err := rawDial(t.Context(), l, "10.9.9.9", c, cfg); err == nil || !strings.Contains(err.Error(), "tls") {
				t.Errorf("%s: %v", name, err)
			}
			if d := time.Since(start); d > time.Second {
				t.Errorf("%s: refused after %v", name, d)
			}
		}
		// A valid client stays connected until the timeout for its request header.
		start := time.Now()
		err := rawDial(t.Context(), l, "10.9.9.9", c, good())
		if d := time.Since(start); err == nil || d < handshakeTimeout/2 {
			t.Errorf("the good one: %v after %v", err, d)
		}
	})
}

// When new connections were refused instead of evicting old ones, 2,000 idle connections from a
// peer's address made every new dial of that peer fail.
func TestUnauthenticatedConns_DoNotLockOutAPeerAtTheSameAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(2)
		defer l.closeAll()
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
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
				t.Fatalf("%d strangers of one address", n)
			}
			if n >= maxUnauthenticatedPerAddr-1 { // the fresh dial has just freed its slot
				full++
			}
		}
		if failed > 2 || full < 10 {
			t.Errorf("%d of 20 fresh dials failed, the strangers were at their bound %d times", failed, full)
		}
	})
}

// When a large fleet needs a token, all its nodes connect to the leader at once.
func TestUnauthenticatedConns_AnEvictedMemberRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		l.net.SetLatency(10 * time.Millisecond)
		nodes := l.startNodes(2)
		defer l.closeAll()
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		for _, later := range []time.Duration{time.Millisecond, 15 * time.Millisecond} { // before and after the caller's handshake ends
			nodes[1].client.Load().CloseIdleConnections()
			for i := range maxUnauthenticated {
				time.AfterFunc(later, func() {
					if c, err := l.net.Host(nodeIP(100+i)).Dial(t.Context(), nodes[0].Addr()); err == nil {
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
		t.Fatal("not the oldest of the address")
	}
	for i := 1; len(s.all) < maxUnauthenticated; i++ {
		add(i)
	}
	mine, _ := s.oldestFrom(at(3)), 0
	if _, evicted := add(3); evicted != mine {
		t.Fatal("full: not the oldest of the newcomer's address")
	}
	busiest := s.oldestFrom(at(0))
	if _, evicted := add(999); evicted != busiest {
		t.Fatal("full: not of the busiest address")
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
		t.Fatal("one peer keeps another out")
	}
	if !admit(&trackedConn{epoch: 1, from: netip.MustParseAddr("10.0.0.1")}, "a") {
		t.Fatal("who takes a peer's id keeps it out")
	}
	if n := len(h.olderThan(1)); n != maxInboundPerPeer {
		t.Fatalf("%d of an older ring", n)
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
		t.Errorf("admitted %v, %v has to go, %d are there", ok, evict, h.total)
	}
	if len(h.byPeer[peerConnKey{"peer", peer}]) != 1 {
		t.Error("a peer had to go for the thief")
	}
}

// sometimesSlowHandler delays every tenth response by half a second, so that closing its connection
// abruptly would break it.
func sometimesSlowHandler() http.Handler {
	var answers atomic.Int64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answers.Add(1)%10 == 0 {
			time.Sleep(500 * time.Millisecond)
		}
		echoHandler(w, r)
	})
}

// startRequestLoad makes every node send requests to every other until stop is called, which
// returns their number. No request may fail.
func startRequestLoad(t *testing.T, nodes []*Cluster) (stop func() int64) {
	t.Helper()
	end, sent := make(chan struct{}), atomic.Int64{}
	var wg sync.WaitGroup
	for i, from := range nodes {
		wg.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-end:
					return
				case <-time.After(80 * time.Millisecond):
				}
				to := nodes[(i+1+n%(len(nodes)-1))%len(nodes)]
				if err := postAndCheck(t.Context(), from, to, "x"); err != nil {
					t.Errorf("request %d: %v", sent.Load(), err)
					return
				}
				sent.Add(1)
			}
		})
	}
	return func() int64 {
		close(end)
		wg.Wait()
		return sent.Load()
	}
}

// rotateSecrets moves a fleet from secret 1 to secret 2 in the three documented steps.
func rotateSecrets(t *testing.T, nodes []*Cluster) {
	t.Helper()
	for _, ring := range [][][]byte{{testSecret(1), testSecret(2)}, {testSecret(2), testSecret(1)}, {testSecret(2)}} {
		for _, c := range nodes {
			if err := c.SetSecrets(ring); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
		}
		time.Sleep(10 * time.Second)
	}
}

func TestRotation_LosesNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(3, func(c *Config) { c.Handler = sometimesSlowHandler() })
		defer l.closeAll()
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(3, nodes...) })
		stop := startRequestLoad(t, nodes)
		rotateSecrets(t, nodes)
		if n := stop(); n < 500 {
			t.Fatalf("only %d requests", n)
		}
		if err := checkMemberCount(3, nodes...); err != nil {
			t.Error(err)
		}
		want := fmt.Sprint([]Fingerprint{testKeyring(t, "default", testSecret(2)).fingerprints[0]})
		for _, c := range nodes {
			for _, m := range c.Members() {
				if got := fmt.Sprint(m.Meta.Fingerprints); got != want {
					t.Errorf("%s sees %s with %s, want %s", c.Self().Name, m.Name, got, want)
				}
			}
		}
		// The old secret must be useless now, on old connections and on new ones.
		late := l.startNode(3, func(c *Config) { c.Secrets = [][]byte{testSecret(1)} })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(3, nodes...), checkMemberCount(1, late)); err != nil {
			t.Error(err)
		}
	})
}

func TestCIDRs_RefuseAndNameTheSetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		var log logBuffer
		first := l.startNode(0, func(c *Config) {
			c.AllowedCIDRs = []netip.Prefix{netip.MustParsePrefix("10.0.0.1/32"), netip.MustParsePrefix("10.0.0.2/32")}
			c.Log = log.logger()
		})
		second := l.startNode(1)
		third := l.startNode(2)
		defer l.closeAll()
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(2, first) })
		time.Sleep(time.Minute)
		if err := errors.Join(checkMemberCount(2, first), checkMemberCount(3, second)); err != nil {
			t.Error(err)
		}
		if err := postAndCheck(t.Context(), third, first, "x"); err == nil {
			t.Error("answered from outside of AllowedCIDRs")
		}
		if n := log.count("setting=AllowedCIDRs"); n != 1 {
			t.Errorf("the setting is named in %d lines, want 1:\n%s", n, log.String())
		}
		if s := first.Status().Refused; s["refused server address"] == 0 || s["dropped address"] == 0 {
			t.Errorf("counted %v", s)
		}
	})
}

func TestPackets_InvalidOnesAreDroppedSilentlyAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		var log logBuffer
		c := l.startNode(0, func(cfg *Config) { cfg.Log = log.logger() })
		defer l.closeAll()
		time.Sleep(time.Second)
		before := log.String()
		outsider := l.net.Host("10.9.9.9")
		p, err := outsider.ListenPacket(t.Context(), netip.AddrPort{})
		if err != nil {
			t.Fatal(err)
		}
		to := net.UDPAddrFromAddrPort(c.Addr())
		other := testKeyring(t, "default", testSecret(2))
		bad := testKeyring(t, "default", testSecret(1))
		for range 300 {
			_, _ = p.WriteTo([]byte("garbage that is longer than the overhead of a packet"), to)
			_, _ = p.WriteTo(other.sealPacket([]byte("\x00x")), to)
			_, _ = p.WriteTo(bad.sealPacket([]byte("\x09compressed")), to)
			time.Sleep(time.Millisecond)
		}
		if s := c.Status().Refused; s["dropped seal"] != 600 || s["dropped message"] != 300 {
			t.Errorf("counted %v", s)
		}
		if log.String() != before {
			t.Errorf("logged:\n%s", log.String())
		}
	})
}

func TestRotation_ResponsesCloseOldConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(2)
		defer l.closeAll()
		waitFor(t, 5*time.Second, func() error { return checkMemberCount(2, nodes...) })
		closes := func() bool {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "/x", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := nodes[0].Do(req, nodes[1].Self())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, resp.Body) // Otherwise the connection is not reused.
			_ = resp.Body.Close()
			return resp.Close
		}
		for range 2 {
			if closes() {
				t.Fatal("a connection is not kept")
			}
		}
		if err := nodes[1].SetSecrets([][]byte{testSecret(1), testSecret(2)}); err != nil {
			t.Fatal(err)
		}
		if !closes() {
			t.Error("the first answer after a rotation keeps its connection")
		}
		closes() // The pool may have held a second old connection.
		if closes() {
			t.Error("a new connection is closed, too")
		}
	})
}

func TestDial_ChecksWhichInstanceAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(2)
		defer l.closeAll()
		to := nodes[1].Self()
		for want, wrong := range map[string]error{to.ID: nil, "": nil, newID(): errOtherInstance} {
			for _, protocol := range []string{alpnGossip, alpnHTTP} {
				c, _, err := nodes[0].transport.dial(t.Context(), to.Addr, protocol, want)
				if !errors.Is(err, wrong) {
					t.Errorf("%s, want %q: %v", protocol, want, err)
				}
				if err == nil {
					_ = c.Close()
				}
			}
		}
		if _, _, err := nodes[0].transport.dial(t.Context(), nodes[0].Addr(), alpnGossip, ""); !errors.Is(err, errSelf) {
			t.Errorf("dialling oneself: %v", err)
		}
	})
}
