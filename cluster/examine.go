package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"

	"orthanc-oauth/internal/util/taskgroup"
)

// Look is what came of calling one address of a peer.
type Look struct {
	Peer     string         // as it is configured
	Addr     netip.AddrPort // zero where the name leads nowhere
	Self     bool           // this node answers there
	Err      error          // why nobody of this cluster can be spoken to over TCP
	OtherKey bool           // Err is about another secret key or cluster name
	Packets  error          // why packets get no answer; nil also where Err is not
}

// Examine calls every address that peers lead to, over TCP and by packet, whether a
// member is there or not. Nobody joins anybody by it. Packets need a Cluster that has
// started; their answer comes to the address that this node tells others.
func (c *Cluster) Examine(ctx context.Context, peers []string) ([]*Look, error) {
	parsed, err := parsePeers(peers, uint16(orDefault(c.cfg.BindPort, defaultPort))) //nolint:gosec // New has checked it
	if err != nil {
		return nil, err
	}
	resolved := make([]*resolvedPeer, len(parsed))
	for i, p := range parsed {
		resolved[i] = &resolvedPeer{peer: p}
	}
	taskgroup.Each(c.log, "resolve", maxParallel, resolved, func(w *resolvedPeer) { w.addrs, w.err = w.peer.resolveWith(ctx, c.lookupName) })
	var results []*Look
	for i, w := range resolved {
		if len(w.addrs) == 0 {
			results = append(results, &Look{Peer: peers[i], Err: cmp.Or(w.err, errNoAddress)})
		}
		for _, a := range w.addrs[:min(len(w.addrs), maxJoinTargets)] {
			results = append(results, &Look{Peer: peers[i], Addr: a})
		}
	}
	taskgroup.Each(c.log, "examine", maxParallel, results, func(l *Look) {
		if l.Err == nil {
			c.probeAddr(ctx, l)
		}
	})
	return results, nil
}

// resolvedPeer is where a peer leads to.
type resolvedPeer struct {
	peer  peerEntry
	addrs []netip.AddrPort
	err   error
}

var errNoAddress = errors.New("the host name has no address in DNS")

// probeAddr finds out who is at an address, and pings them.
func (c *Cluster) probeAddr(ctx context.Context, l *Look) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := c.transport.network.Dial(ctx, l.Addr)
	if err != nil {
		l.Err = err
		return
	}
	sec := c.transport.keyring.Load()
	conn := tls.Client(raw, clientTLS(sec, alpnHTTP))
	id, err := sec.handshake(ctx, conn, sideClient)
	if err != nil {
		l.Err, l.OtherKey = err, sec.refusalReason(err) == refusedKey
		return
	}
	_ = conn.Close()
	if l.Self = id == c.Self().ID; l.Self {
		return
	}
	if list := c.currentMemberlist(); list != nil {
		_, l.Packets = list.Ping(id, net.UDPAddrFromAddrPort(l.Addr))
	}
}
