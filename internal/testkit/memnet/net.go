package memnet

import (
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// retransmitTimeout is what one lost segment costs a stream: the least retransmission
// timeout of Linux. Streams never lose bytes, they get late.
const retransmitTimeout = 200 * time.Millisecond

// Net is a set of hosts and the links between them.
type Net struct {
	mu      sync.Mutex // guards everything below and every queue of every connection
	rng     *rand.Rand
	hosts   map[netip.Addr]*Host
	links   map[direction]linkState
	delay   time.Duration // of every link, beside its own
	names   map[string][]netip.Addr
	buffers map[*streamBuffer]struct{} // open streams, to be woken when a link changes
	port    uint16
}

// direction is a direction of a link.
type direction struct{ from, to netip.Addr }

// linkState is the state of one direction.
type linkState struct {
	cut   bool
	loss  float64
	delay time.Duration
}

// New returns an empty network whose losses follow seed.
func New(seed uint64) *Net {
	return &Net{
		rng:     rand.New(rand.NewPCG(seed, seed)), //nolint:gosec // a test network, and replayable
		hosts:   make(map[netip.Addr]*Host),
		links:   make(map[direction]linkState),
		names:   make(map[string][]netip.Addr),
		buffers: make(map[*streamBuffer]struct{}),
		port:    32768,
	}
}

// Host returns a new host at an IP address, e.g. "10.0.0.1". A host that was
// there before is crashed first, so that calling it again is a reboot.
func (n *Net) Host(ip string) *Host {
	addr := netip.MustParseAddr(ip)
	n.mu.Lock()
	old := n.hosts[addr]
	n.mu.Unlock()
	if old != nil {
		old.Crash()
	}
	h := &Host{
		net:       n,
		addr:      addr,
		listeners: make(map[uint16]*streamListener),
		sockets:   make(map[uint16]*packetConn),
		conns:     make(map[*streamConn]struct{}),
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr] = h
	return h
}

// SetDNS makes a name resolve to addresses; with none, to an error.
func (n *Net) SetDNS(name string, ips ...string) {
	addrs := make([]netip.Addr, len(ips))
	for i, ip := range ips {
		addrs[i] = netip.MustParseAddr(ip)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[name] = addrs
}

// Cut drops everything that from sends to to: packets are lost, stream bytes
// wait. The other direction is left alone.
func (n *Net) Cut(from, to string) { n.updateLink(from, to, func(l *linkState) { l.cut = true }) }

// Join undoes Cut.
func (n *Net) Join(from, to string) { n.updateLink(from, to, func(l *linkState) { l.cut = false }) }

// Partition cuts both directions between every host of a and every host of b.
func (n *Net) Partition(a, b []string) { n.forEachDirection(a, b, n.Cut) }

// Heal undoes Partition.
func (n *Net) Heal(a, b []string) { n.forEachDirection(a, b, n.Join) }

func (n *Net) forEachDirection(a, b []string, set func(from, to string)) {
	for _, x := range a {
		for _, y := range b {
			set(x, y)
			set(y, x)
		}
	}
}

// SetLoss makes a share of what from sends to to be lost: packets for good, a
// stream's segments for one retransmission.
func (n *Net) SetLoss(from, to string, share float64) {
	n.updateLink(from, to, func(l *linkState) { l.loss = share })
}

// SetDelay makes everything that from sends to to arrive that much later.
func (n *Net) SetDelay(from, to string, d time.Duration) {
	n.updateLink(from, to, func(l *linkState) { l.delay = d })
}

// SetLatency makes everything on every link arrive that much later.
func (n *Net) SetLatency(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// linkFor returns the state of a direction. The caller holds mu.
func (n *Net) linkFor(p direction) linkState {
	l := n.links[p]
	l.delay += n.delay
	return l
}

func (n *Net) updateLink(from, to string, set func(*linkState)) {
	p := direction{netip.MustParseAddr(from), netip.MustParseAddr(to)}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.links[p]
	set(&l)
	n.links[p] = l
	n.wakeAll()
}

// wakeAll lets every waiting reader look at its link again.
func (n *Net) wakeAll() {
	for h := range n.buffers {
		h.cond.Broadcast()
	}
}

// isBlocked reports whether nothing passes from one address to another now.
func (n *Net) isBlocked(from, to netip.Addr) bool {
	if n.links[direction{from, to}].cut {
		return true
	}
	return n.isPaused(from) || n.isPaused(to)
}

func (n *Net) isPaused(addr netip.Addr) bool {
	h := n.hosts[addr]
	return h != nil && h.paused
}

// drawLoss draws whether the next segment of a link is lost.
func (n *Net) drawLoss(l linkState) bool { return l.loss > 0 && n.rng.Float64() < l.loss }

// nextPort returns an ephemeral port no socket of this network has used yet.
func (n *Net) nextPort() uint16 {
	n.port++
	if n.port == 0 {
		n.port = 32768
	}
	return n.port
}
