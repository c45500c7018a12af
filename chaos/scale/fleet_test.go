//go:build chaos

package scale

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// These are the latencies of the network and the provider, and the lifetime of its tokens.
const (
	linkLatency     = time.Millisecond
	providerLatency = 100 * time.Millisecond
	tokenLifetime   = 10 * time.Minute
)

// testFleet is a set of nodes with the same keys, with their network and provider.
type testFleet struct {
	t             *testing.T
	keys          int
	net           *memnet.Net
	tokenRequests atomic.Int64 // requests that the provider has received
	tokenUses     atomic.Int64 // calls of Token
	delayedUses   atomic.Int64 // calls of Token that had to wait
	sent          trafficCounters
	warnings      logtest.Buffer // of all backends

	mu    sync.Mutex
	nodes []*fleetNode // an element is nil while its node restarts
}

// fleetNode is one node of a testFleet.
type fleetNode struct {
	i       int
	host    *memnet.Host
	member  *gossip.Member
	manager *tokens.Manager
	sources []*tokens.Source // by key
}

// Fetch implements tokens.Provider for every key.
func (f *testFleet) Fetch(ctx context.Context) (provider.Response, error) {
	n := f.tokenRequests.Add(1)
	if !taskgroup.Sleep(ctx, providerLatency) {
		return provider.Response{}, ctx.Err()
	}
	return provider.Response{AccessToken: provider.NewSecret(fmt.Sprint("token-", n)), Scheme: "Bearer", Lifetime: tokenLifetime}, nil
}

// Probe implements tokens.Provider.
func (f *testFleet) Probe(context.Context) error { return nil }

func newTestFleet(t *testing.T, nodes, keys int) *testFleet {
	f := &testFleet{t: t, keys: keys, net: memnet.New(1), nodes: make([]*fleetNode, nodes)}
	f.net.SetLatency(linkLatency)
	for i := range f.nodes {
		f.nodes[i] = f.startNode(i)
	}
	return f
}

// nodeAt returns node i, or nil while it restarts.
func (f *testFleet) nodeAt(i int) *fleetNode {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes[i]
}

func (f *testFleet) setNode(i int, n *fleetNode) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes[i] = n
}

// restartNode stops node i and starts another in its place.
func (f *testFleet) restartNode(i int) {
	old := f.nodeAt(i)
	f.setNode(i, nil)
	old.stop()
	f.setNode(i, f.startNode(i))
}

func nodeAddress(i int) string { return fmt.Sprintf("10.0.%d.%d", i/200, i%200+1) }

// startNode starts node i, with the first three nodes as its peer list.
func (f *testFleet) startNode(i int) *fleetNode {
	n := &fleetNode{i: i, host: f.net.Host(nodeAddress(i))}
	var err error
	n.member, err = gossip.NewMember(cluster.Config{
		Name: fmt.Sprint("node-", i), BindAddr: nodeAddress(i), BindPort: 7946, Peers: []string{nodeAddress(0), nodeAddress(1), nodeAddress(2)},
		Secrets: [][]byte{[]byte("0123456789abcdef0123456789abcdef")}, Network: meteredHost{n.host, &f.sent},
		Log: f.warnings.Logger(slog.LevelWarn),
	})
	if err != nil {
		f.t.Fatal(err)
	}
	if n.manager, err = tokens.New(tokens.Config{Backend: n.member, BackendName: "gossip"}); err != nil {
		f.t.Fatal(err)
	}
	f.configureAndStart(n)
	return n
}

// configureAndStart adds a token source for each key to a node and starts it.
func (f *testFleet) configureAndStart(n *fleetNode) {
	for k := range f.keys {
		s, err := n.manager.Set(tokens.SourceConfig{
			Name: fmt.Sprint("server-", k), Provider: f,
			Credential: tokens.Credential{
				TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Scope: fmt.Sprint("scope-", k),
				Root: []byte("0123456789abcdef0123456789abcdef"),
			},
		})
		if err != nil {
			f.t.Fatal(err)
		}
		n.sources = append(n.sources, s)
	}
	if err := n.manager.Start(); err != nil {
		f.t.Fatal(err)
	}
}

// stop shuts the node down gracefully.
func (n *fleetNode) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = n.manager.Close(ctx) // Kill ends anything that did not stop in time
	n.host.Kill()
}

// close stops all nodes and waits for memberlist's goroutines, which outlive them. It cuts the
// network first, because every node would otherwise process the departure of every other.
func (f *testFleet) close() {
	for _, n := range f.nodes {
		n.host.Crash()
	}
	var all sync.WaitGroup
	for _, n := range f.nodes {
		all.Go(n.stop)
	}
	all.Wait()
	time.Sleep(15 * time.Second)
}

// timeOnAllNodes calls do for all nodes concurrently and returns how long the slowest took.
func (f *testFleet) timeOnAllNodes(do func(n *fleetNode)) time.Duration {
	began := time.Now()
	var all sync.WaitGroup
	for _, n := range f.nodes {
		all.Go(func() { do(n) })
	}
	all.Wait()
	return time.Since(began)
}

// useAllTokens makes a node request all its tokens at once.
func (f *testFleet) useAllTokens(n *fleetNode) {
	var all sync.WaitGroup
	for _, s := range n.sources {
		all.Go(func() {
			began := time.Now()
			if _, err := s.Token(f.t.Context()); err != nil && f.nodeAt(n.i) == n {
				f.t.Errorf("node %d, %s: %v", n.i, s.Name(), err)
			}
			f.tokenUses.Add(1)
			if time.Since(began) > 0 { // computation takes no virtual time
				f.delayedUses.Add(1)
			}
		})
	}
	all.Wait()
}

// runWithLoad makes every node use its tokens about twice a minute for the duration d, and calls
// during meanwhile.
func (f *testFleet) runWithLoad(d time.Duration, during func()) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	var all sync.WaitGroup
	for i := range f.nodes {
		all.Go(func() {
			for taskgroup.Sleep(ctx, time.Duration(rand.Int64N(int64(time.Minute)))) { //nolint:gosec // only spreads the load
				if n := f.nodeAt(i); n != nil {
					f.useAllTokens(n)
				}
			}
		})
	}
	during()
	all.Wait()
}

// waitUntilAll waits until holds is true for every node and returns how long that took.
func (f *testFleet) waitUntilAll(description string, atMost time.Duration, holds func(n *fleetNode) bool) time.Duration {
	began := time.Now()
	for _, n := range f.nodes {
		for !holds(n) {
			if time.Since(began) > atMost {
				f.t.Errorf("%s: not after %v at node %d", description, atMost, n.i)
				return atMost
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return time.Since(began)
}

// trafficCounters counts what all nodes have sent, without IP, UDP and TCP headers.
type trafficCounters struct{ packets, packetBytes, streams, streamBytes atomic.Int64 }

// totalBytes returns the bytes of all packets and streams.
func (t *trafficCounters) totalBytes() int64 { return t.packetBytes.Load() + t.streamBytes.Load() }

// meteredHost is a host that counts its outgoing traffic.
type meteredHost struct {
	*memnet.Host
	sent *trafficCounters
}

// Listen implements cluster.Network.
func (m meteredHost) Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	l, err := m.Host.Listen(ctx, addr)
	return meteredListener{l, m.sent}, err
}

// ListenPacket implements cluster.Network.
func (m meteredHost) ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	p, err := m.Host.ListenPacket(ctx, addr)
	return meteredPackets{p, m.sent}, err
}

// Dial implements cluster.Network.
func (m meteredHost) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	c, err := m.Host.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	m.sent.streams.Add(1)
	return meteredConn{c, m.sent}, nil
}

type meteredListener struct {
	net.Listener
	sent *trafficCounters
}

// Accept implements net.Listener.
func (l meteredListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return meteredConn{c, l.sent}, nil
}

type meteredConn struct {
	net.Conn
	sent *trafficCounters
}

// Write implements net.Conn.
func (c meteredConn) Write(b []byte) (int, error) {
	c.sent.streamBytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

type meteredPackets struct {
	net.PacketConn
	sent *trafficCounters
}

// WriteTo implements net.PacketConn.
func (p meteredPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	p.sent.packets.Add(1)
	p.sent.packetBytes.Add(int64(len(b)))
	return p.PacketConn.WriteTo(b, to)
}
