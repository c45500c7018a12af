package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"orthanc-oauth/internal/netx/dnscache"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// peerEntry is one entry of Config.Peers.
type peerEntry struct {
	text string // as it was configured; empty for the target of an SRV record
	host string
	port uint16
}

// peerList is the parsed Config.Peers with its DNS state.
type peerList struct {
	all      []peerEntry
	names    dnscache.Cache                   // caches the lookups of entries that are host or SRV names
	resolved atomic.Pointer[[]netip.AddrPort] // the last non-empty result of resolving all entries
	results  joinResults
}

// parsePeer parses host, host:port, an IPv6 address with or without brackets, or [v6]:port. A host
// is an IP address, a name that may have several addresses, or an SRV name, whose records supply
// the ports.
func parsePeer(s string, defaultPort uint16) (peerEntry, error) {
	host, port, hasPort := strings.TrimSpace(s), "", false
	switch {
	case strings.HasPrefix(host, "["):
		end := strings.IndexByte(host, ']')
		if end < 0 {
			return peerEntry{}, fmt.Errorf("peer %q: the closing ] is missing", s)
		}
		rest := host[end+1:]
		host = host[1:end]
		if port, hasPort = strings.CutPrefix(rest, ":"); !hasPort && rest != "" {
			return peerEntry{}, fmt.Errorf("peer %q: :port expected after ]", s)
		}
		if a, err := netip.ParseAddr(host); err != nil || !a.Is6() {
			return peerEntry{}, fmt.Errorf("peer %q: the brackets must contain an IPv6 address", s)
		}
	case strings.Count(host, ":") == 1:
		host, port, hasPort = strings.Cut(host, ":")
	}
	p := peerEntry{text: s, host: host, port: defaultPort}
	if hasPort && netutil.IsSRVName(host) {
		return peerEntry{}, fmt.Errorf("peer %q: an SRV record provides the port; remove :%s", s, port)
	}
	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return peerEntry{}, fmt.Errorf("peer %q: port %q is not a number from 1 to 65535", s, port)
		}
		p.port = uint16(n)
	}
	return p, checkHost(s, p.host)
}

// resolveWith returns the addresses of a peer entry. It calls lookup unless the entry is an IP
// address.
func (p peerEntry) resolveWith(ctx context.Context, lookup func(context.Context, string) ([]netip.AddrPort, error)) ([]netip.AddrPort, error) {
	if ip, err := netip.ParseAddr(p.host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ip.Unmap(), p.port)}, nil
	}
	found, err := lookup(ctx, p.host)
	addrs := slices.Clone(found)
	for i, a := range addrs {
		if a.Port() == 0 {
			addrs[i] = netip.AddrPortFrom(a.Addr(), p.port)
		}
	}
	if err != nil {
		err = fmt.Errorf("cannot look up a name in Gossip.Peers: %w", err)
	}
	return addrs, err
}

func checkHost(s, host string) error {
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	if host == "" || len(host) > 253 || strings.ContainsAny(host, " /:@?#%[]\t\r\n") {
		return fmt.Errorf("peer %q: %q is not a host name or an IP address", s, host)
	}
	return nil
}

func parsePeers(list []string, defaultPort uint16) ([]peerEntry, error) {
	peers := make([]peerEntry, 0, len(list))
	for _, s := range list {
		p, err := parsePeer(s, defaultPort)
		if err != nil {
			return nil, err
		}
		peers = append(peers, p)
	}
	return peers, nil
}

// resolvePeers resolves the peer list again, because the addresses behind a name may change. A slow
// lookup delays the others only briefly, and is then reported as an error.
func (c *Cluster) resolvePeers() ([]netip.AddrPort, error) {
	entries := c.resolveAll(c.tasks.Context(), c.peers.all, c.peers.names.Resolve)
	c.peers.results.recordLookups(entries)
	found, err := mergeResolved(entries)
	if len(found) > 0 {
		c.peers.resolved.Store(&found)
	}
	return found, err
}

// resolveAll resolves peers in parallel, and returns the results in the same order.
func (c *Cluster) resolveAll(ctx context.Context, peers []peerEntry, lookup func(context.Context, string) ([]netip.AddrPort, error)) []resolvedPeer {
	return taskgroup.Map(c.log, "resolve", maxParallel, peers, func(p peerEntry) resolvedPeer {
		addrs, err := p.resolveWith(ctx, lookup)
		return resolvedPeer{p, addrs, err}
	})
}

// mergeResolved returns the sorted addresses of all entries, along with any errors.
func mergeResolved(entries []resolvedPeer) (found []netip.AddrPort, err error) {
	for _, entry := range entries {
		found = append(found, entry.addrs...)
		err = errors.Join(err, entry.err)
	}
	slices.SortFunc(found, netip.AddrPort.Compare)
	return found, err
}

// lookupName resolves a host name or an SRV name and waits for the result.
func (c *Cluster) lookupName(ctx context.Context, name string) ([]netip.AddrPort, error) {
	if netutil.IsSRVName(name) {
		return c.lookupService(ctx, name)
	}
	return c.lookupHost(ctx, name)
}

// lookupService returns the addresses that the SRV records of a service point to. It ignores
// priorities and weights, because all instances are equal. It uses only the first maxJoinTargets
// records, and does not follow a target that is itself an SRV name.
func (c *Cluster) lookupService(ctx context.Context, service string) ([]netip.AddrPort, error) {
	records, err := c.transport.network.LookupSRV(ctx, service)
	if len(records) == 0 {
		return nil, cmp.Or(err, errNoAddress)
	}
	var hosts []peerEntry
	for _, r := range records[:min(len(records), maxJoinTargets)] {
		if r.Port != 0 && r.Target != "." { // The target "." means that the service is not offered.
			hosts = append(hosts, peerEntry{host: r.Target, port: r.Port})
		}
	}
	found, err := mergeResolved(c.resolveAll(ctx, hosts, c.lookupHost))
	return slices.Compact(found), err // Several records may point to the same instance.
}

// lookupHost returns the addresses of a host, without a port.
func (c *Cluster) lookupHost(ctx context.Context, host string) ([]netip.AddrPort, error) {
	ips, err := c.transport.network.LookupNetIP(ctx, host)
	addrs := make([]netip.AddrPort, len(ips))
	for i, ip := range ips {
		addrs[i] = netip.AddrPortFrom(ip.Unmap(), 0)
	}
	return addrs, err
}
