package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
)

// Network is what a Cluster needs of the machine's network. Tests give one in
// memory (package memnet); nil in Config means the real one.
type Network interface {
	// Listen listens for streams.
	Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error)
	// ListenPacket opens a packet socket.
	ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error)
	// Dial opens a stream.
	Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
	// LookupNetIP resolves a host name.
	LookupNetIP(ctx context.Context, host string) ([]netip.Addr, error)
	// LookupSRV resolves the name of a service to hosts and ports.
	LookupSRV(ctx context.Context, service string) ([]*net.SRV, error)
	// LocalAddrs returns the addresses of the machine's interfaces.
	LocalAddrs() ([]netip.Addr, error)
	// Source returns the address that packets to another machine leave from.
	// Nothing is sent.
	Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error)
}

// systemNetwork is the real network.
type systemNetwork struct{ resolver *net.Resolver }

// udpReadBufferBytes is how much the kernel is asked to queue for us: what 1,000
// packets of a burst take while the process is descheduled.
const udpReadBufferBytes = 2 << 20

func (systemNetwork) Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", addr.String())
}

func (systemNetwork) ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	var lc net.ListenConfig
	p, err := lc.ListenPacket(ctx, "udp", addr.String())
	if err != nil {
		return nil, err
	}
	if u, ok := p.(*net.UDPConn); ok {
		_ = u.SetReadBuffer(udpReadBufferBytes) // the kernel may allow less, which only loses more of a burst
	}
	return p, nil
}

func (systemNetwork) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr.String())
}

func (m systemNetwork) LookupNetIP(ctx context.Context, host string) ([]netip.Addr, error) {
	return m.resolver.LookupNetIP(ctx, "ip", host)
}

func (m systemNetwork) LookupSRV(ctx context.Context, service string) ([]*net.SRV, error) {
	_, records, err := m.resolver.LookupSRV(ctx, "", "", service)
	return records, err
}

func (systemNetwork) LocalAddrs() ([]netip.Addr, error) {
	list, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("interface addresses: %w", err)
	}
	addrs := make([]netip.Addr, 0, len(list))
	for _, a := range list {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			addrs = append(addrs, p.Addr().Unmap())
		}
	}
	return addrs, nil
}

// Source implements Network: connecting a packet socket asks the kernel for a
// route and sends nothing.
func (systemNetwork) Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error) {
	d := net.Dialer{Control: preferStableSource}
	conn, err := d.DialContext(ctx, "udp", to.String())
	if err != nil {
		return netip.Addr{}, err
	}
	defer func() { _ = conn.Close() }()
	return addrPort(conn.LocalAddr()).Addr(), nil
}

// addrPort returns the address of a stream's or packet's end, without the
// IPv4-in-IPv6 form that dual-stack sockets report.
func addrPort(a net.Addr) netip.AddrPort {
	var ap netip.AddrPort
	switch a := a.(type) {
	case *net.TCPAddr:
		ap = a.AddrPort()
	case *net.UDPAddr:
		ap = a.AddrPort()
	default:
		ap, _ = netip.ParseAddrPort(a.String())
	}
	return netip.AddrPortFrom(ap.Addr().Unmap().WithZone(""), ap.Port())
}
