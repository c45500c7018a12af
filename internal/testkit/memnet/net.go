package memnet

import (
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// retransmitTimeout is the delay that one lost segment causes in a stream. It is the minimum
// retransmission timeout of Linux. Streams never lose bytes; the bytes only arrive later.
const retransmitTimeout = 200 * time.Millisecond

// Net is a set of hosts and the links between them.
type Net struct {
	mu      sync.Mutex // guards everything below and every queue of every connection
	rng     *rand.Rand
	hosts   map[netip.Addr]*Host
	links   map[direction]linkState
	delay   time.Duration // added to the delay of every link
	names   map[string][]netip.Addr
	buffers map[*streamBuffer]struct{} // the buffers of open streams, which are woken when a link changes
	port    uint16
}

// direction identifies one direction of a link.
type direction struct{ from, to netip.Addr }

// linkState holds the faults of one direction of a link.
type linkState struct {
	cut   bool
	loss  float64
	delay time.Duration
}

// New returns an empty network. The seed determines which packets are lost.
func New(seed uint64) *Net {
	return &Net{
		rng:     rand.New(rand.NewPCG(seed, seed)), //nolint:gosec // a seeded generator makes test runs repeatable
		hosts:   make(map[netip.Addr]*Host),
		links:   make(map[direction]linkState),
		names:   make(map[string][]netip.Addr),
		buffers: make(map[*streamBuffer]struct{}),
		port:    32768,
	}
}

// Host returns a new host at an IP address, such as "10.0.0.1". An existing host at that address is
// crashed first, so calling Host again simulates a reboot.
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

// SetDNS makes a name resolve to the given addresses. Without addresses, lookups of the name fail.
func (n *Net) SetDNS(name string, ips ...string) {
	addrs := make([]netip.Addr, len(ips))
	for i, ip := range ips {
		addrs[i] = netip.MustParseAddr(ip)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[name] = addrs
}

// Cut blocks traffic in one direction: packets are lost, and stream bytes wait. The other direction
// is not affected.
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

// SetLoss sets the share of traffic that is lost in one direction. A lost packet is gone, and a
// lost stream segment is delayed by one retransmission.
func (n *Net) SetLoss(from, to string, share float64) {
	n.updateLink(from, to, func(l *linkState) { l.loss = share })
}

// SetDelay sets the delay of all traffic in one direction.
func (n *Net) SetDelay(from, to string, d time.Duration) {
	n.updateLink(from, to, func(l *linkState) { l.delay = d })
}

// SetLatency sets a delay that is added to every link.
func (n *Net) SetLatency(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// linkFor returns the state of a direction, including the network's latency. The caller must hold
// mu.
func (n *Net) linkFor(dir direction) linkState {
	l := n.links[dir]
	l.delay += n.delay
	return l
}

func (n *Net) updateLink(from, to string, set func(*linkState)) {
	dir := direction{netip.MustParseAddr(from), netip.MustParseAddr(to)}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.links[dir]
	set(&l)
	n.links[dir] = l
	n.wakeAll()
}

// wakeAll makes every blocked reader and writer check its link again.
func (n *Net) wakeAll() {
	for h := range n.buffers {
		h.cond.Broadcast()
	}
}

// isBlocked reports whether traffic from one address to another is currently cut or paused.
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

// drawLoss decides at random whether the next packet or segment on a link is lost.
func (n *Net) drawLoss(l linkState) bool { return l.loss > 0 && n.rng.Float64() < l.loss }

// nextPort returns the next ephemeral port. Ports are not reused within the network until the range
// wraps around.
func (n *Net) nextPort() uint16 {
	n.port++
	if n.port == 0 {
		n.port = 32768
	}
	return n.port
}
