package redis

import (
	"context"
	"net"
	"net/netip"
	"time"

	"orthanc-oauth/internal/netx/dnscache"
	"orthanc-oauth/internal/util/taskgroup"
)

// newCachingDialer returns a way to servers whose names are looked up beside it: DNS may take longer
// than an operation. Sentinels and clusters name servers as well.
func newCachingDialer(tasks *taskgroup.Group, timeout time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	names := &dnscache.Book{
		Go:       tasks.Go,
		Lookup:   lookupHost,
		Patience: timeout * 4 / 5, // so that the operation ends with what is known of the name
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(addr)
		if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		found, err := names.Find(ctx, host)
		if len(found) == 0 {
			return nil, err
		}
		return dialFirst(ctx, network, port, found)
	}
}

func lookupHost(ctx context.Context, host string) ([]netip.AddrPort, error) {
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	found := make([]netip.AddrPort, len(ips))
	for i, ip := range ips {
		found[i] = netip.AddrPortFrom(ip.Unmap(), 0)
	}
	return found, err
}

// dialFirst connects to the first of a host's addresses that answers. Each but the last has
// half of the time that is left, so that one without a route does not hide the others.
func dialFirst(ctx context.Context, network, port string, addrs []netip.AddrPort) (conn net.Conn, err error) {
	for i, a := range addrs {
		part, cancel := ctx, context.CancelFunc(func() {})
		if end, limited := ctx.Deadline(); limited && i < len(addrs)-1 {
			part, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		}
		conn, err = new(net.Dialer).DialContext(part, network, net.JoinHostPort(a.Addr().String(), port))
		cancel()
		if err == nil {
			break
		}
	}
	return conn, err
}
