package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// The sizes of a host's queues, similar to those of Linux. The backlog is Linux's net.core.somaxconn,
// which Go's listeners use. With a smaller one, a healthy leader of a large fleet would refuse its
// peers whenever they happen to dial before it is scheduled.
const (
	acceptBacklog  = 4096 // streams not yet accepted
	packetQueueLen = 1024 // packets not yet read
)

// Host is one machine. It implements cluster.Network, and has methods that inject the faults of a
// machine.
type Host struct {
	net       *Net
	addr      netip.Addr
	bridges   []netip.Addr // addresses that only this host reaches; listed before addr
	tunnel    netip.Addr   // if valid, a second reachable address, used as the source address
	paused    bool
	dead      bool // the host's own operations fail
	silent    bool // the host does not respond at all, not even by refusing connections
	listeners map[uint16]*streamListener
	sockets   map[uint16]*packetConn
	conns     map[*streamConn]struct{}
}

// Addr returns the host's address.
func (h *Host) Addr() netip.Addr {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.addr
}

// Move changes the host's address. Its listeners and packet sockets stay open. Its streams belong
// to the old address and go silent.
func (h *Host) Move(ip string) {
	to := netip.MustParseAddr(ip)
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for c := range h.conns {
		c.abort(false)
	}
	clear(h.conns)
	delete(h.net.hosts, h.addr)
	h.addr = to
	h.net.hosts[to] = h
}

// Bridge adds a host-local interface, like a container bridge. LocalAddrs lists it before the
// host's reachable address. Any number of hosts may have the same bridge address. A host that
// connects to its bridge address always reaches itself.
func (h *Host) Bridge(ip string) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.bridges = append(h.bridges, netip.MustParseAddr(ip))
}

// Tunnel gives the host a second address that other hosts can reach. From then on, Source reports
// this address for packets to other hosts.
func (h *Host) Tunnel(ip string) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.tunnel = netip.MustParseAddr(ip)
	h.net.hosts[h.tunnel] = h
}

// LocalAddrs returns the addresses of the host's interfaces.
func (h *Host) LocalAddrs() ([]netip.Addr, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	addrs := append(slices.Clone(h.bridges), h.addr)
	if h.tunnel.IsValid() {
		addrs = append(addrs, h.tunnel)
	}
	return addrs, nil
}

// Source returns the source address of packets to the given address.
func (h *Host) Source(_ context.Context, to netip.AddrPort) (netip.Addr, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.isOwnBridge(to.Addr()) {
		return to.Addr(), nil
	}
	if h.net.hosts[to.Addr()] == nil {
		return netip.Addr{}, opError("connect", "udp", net.UDPAddrFromAddrPort(to), syscall.ENETUNREACH)
	}
	if h.tunnel.IsValid() {
		return h.tunnel, nil
	}
	return h.addr, nil
}

// isOwnBridge reports whether an address is one of the host's own bridges.
func (h *Host) isOwnBridge(addr netip.Addr) bool { return slices.Contains(h.bridges, addr) }

// hostAt returns the host that h reaches at an address, or nil.
func (h *Host) hostAt(addr netip.Addr) *Host {
	if h.isOwnBridge(addr) {
		return h
	}
	return h.net.hosts[addr]
}

// LookupNetIP resolves a name that was set with SetDNS, or parses an IP address.
func (h *Host) LookupNetIP(ctx context.Context, host string) ([]netip.Addr, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr}, nil
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if addrs := h.net.names[host]; len(addrs) > 0 {
		return append([]netip.Addr(nil), addrs...), nil
	}
	return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
}

// LookupSRV always fails, because this network has no SRV records.
func (h *Host) LookupSRV(_ context.Context, service string) ([]*net.SRV, error) {
	return nil, &net.DNSError{Err: "no such host", Name: service, IsNotFound: true}
}

// Listen listens for streams on the port of addr, or on a free one if that is 0.
func (h *Host) Listen(_ context.Context, addr netip.AddrPort) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port := addr.Port()
	if port == 0 {
		port = h.net.nextPort()
	}
	if h.dead || h.listeners[port] != nil {
		return nil, opError("listen", "tcp", h.tcpAddr(port), syscall.EADDRINUSE)
	}
	l := &streamListener{host: h, addr: addr.Addr(), port: port, queue: make(chan *streamConn, acceptBacklog), done: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

// ListenPacket opens a packet socket on the port of addr, or on a free one if
// that is 0.
func (h *Host) ListenPacket(_ context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port := addr.Port()
	if port == 0 {
		port = h.net.nextPort()
	}
	if h.dead || h.sockets[port] != nil {
		return nil, opError("listen", "udp", h.tcpAddr(port), syscall.EADDRINUSE)
	}
	p := newPacketConn(h, port)
	h.sockets[port] = p
	return p, nil
}

// Dial opens a stream, which takes one round trip. While the other host is unreachable, it waits
// until ctx ends. If nothing listens on the port, it fails without retrying.
func (h *Host) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	remote := &net.TCPAddr{IP: addr.Addr().AsSlice(), Port: int(addr.Port())}
	if err := h.awaitHandshake(ctx, addr.Addr()); err != nil {
		return nil, opError("dial", "tcp", remote, err)
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.dead {
		return nil, opError("dial", "tcp", remote, syscall.ENETDOWN)
	}
	peer := h.hostAt(addr.Addr())
	l := peer.listeners[addr.Port()]
	if l == nil {
		return nil, opError("dial", "tcp", remote, syscall.ECONNREFUSED)
	}
	ours, theirs := newStream(h, peer, h.net.nextPort(), addr.Port())
	select {
	case l.queue <- theirs:
		return ours, nil
	default:
		ours.abort(true)
		delete(h.conns, ours)
		delete(peer.conns, theirs)
		return nil, opError("dial", "tcp", remote, syscall.ECONNREFUSED)
	}
}

// awaitHandshake waits for one successful round trip to an address. Like TCP, it retries a lost
// attempt after one second, so it notices a repaired link with a delay.
func (h *Host) awaitHandshake(ctx context.Context, to netip.Addr) error {
	for {
		h.net.mu.Lock()
		there, back := h.net.linkFor(direction{h.addr, to}), h.net.linkFor(direction{to, h.addr})
		peer := h.hostAt(to)
		lost := peer == nil || peer.silent || h.net.isBlocked(h.addr, to) || h.net.isBlocked(to, h.addr) ||
			h.net.drawLoss(there) || h.net.drawLoss(back)
		h.net.mu.Unlock()
		wait := there.delay + back.delay
		if lost {
			wait = time.Second
		}
		if err := sleep(ctx, wait); err != nil {
			return err
		}
		if !lost {
			return nil
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

// Pause stops all traffic to and from the host, which looks like SIGSTOP from the outside: streams
// stay open and their bytes wait, and packets are lost. The host's own goroutines keep running.
func (h *Host) Pause() { h.setPaused(true) }

// Resume undoes Pause.
func (h *Host) Resume() { h.setPaused(false) }

func (h *Host) setPaused(v bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.paused = v
	h.net.wakeAll()
}

// Crash simulates a power failure. The host no longer responds, not even by refusing connections.
// Its streams go silent, and its own operations fail. To have the peers see their streams reset,
// use Kill instead.
func (h *Host) Crash() { h.markDead(false) }

// Kill simulates kill -9 of the host's only process: its streams are reset, and its ports refuse
// connections. The goroutines of that process keep running in the test, but all their network
// operations fail.
func (h *Host) Kill() { h.markDead(true) }

func (h *Host) markDead(reset bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.dead, h.silent = true, !reset
	for _, l := range h.listeners {
		l.close()
	}
	for _, p := range h.sockets {
		p.close()
	}
	for c := range h.conns {
		c.abort(reset)
	}
	clear(h.conns)
}

func (h *Host) tcpAddr(port uint16) *net.TCPAddr {
	return &net.TCPAddr{IP: h.addr.AsSlice(), Port: int(port)}
}

func opError(op, network string, addr net.Addr, err error) error {
	if sys, ok := err.(syscall.Errno); ok { //nolint:errorlint // callers pass the errno unwrapped
		err = fmt.Errorf("memnet: %w", sys)
	}
	return &net.OpError{Op: op, Net: network, Addr: addr, Err: err}
}
