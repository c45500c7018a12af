package cluster

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// identifyTimeout limits [Cluster.AbsentPeers], for which an operator is waiting.
const identifyTimeout = time.Second

var errNoMember = errors.New("no member responds at this address")

// AbsentPeers returns the entries of [Config.Peers] that lead to neither this node nor a member. If
// only some addresses of a name do, it returns the other addresses instead of the name.
//
// An address that no member advertises may still be a member's, for example behind NAT or on a
// second interface. Unlike [Cluster.MissingPeers], AbsentPeers connects to such addresses now, which
// takes up to a second. It exists for the gossip backend.
func (c *Cluster) AbsentPeers(ctx context.Context) []string {
	ctx, cancel := c.stalls.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	own := c.ownAddrs()
	absent := taskgroup.Map(c.log, "identify peer", maxJoinTargets, c.peers.all, func(p peerEntry) []string {
		entry := resolvedPeer{peer: p}
		entry.addrs, entry.err = p.resolveWith(ctx, c.peers.names.Resolve)
		looks := entry.looks(own)
		taskgroup.ForEach(c.log, "identify address", 0, looks, func(l *Look) {
			if l.Err == nil && !l.Self && !c.leadsToMember(ctx, l.Addr) {
				l.Err = errNoMember
			}
		})
		return nameFailures(looks)
	})
	return slices.Concat(absent...)
}

// leadsToMember reports whether this node or a member is at addr.
func (c *Cluster) leadsToMember(ctx context.Context, addr netip.AddrPort) bool {
	isAdvertised := func() bool {
		return slices.ContainsFunc(c.Members(), func(m Member) bool { return m.Addr == addr })
	}
	if isAdvertised() {
		return true
	}
	conn, id, err := c.transport.dial(ctx, addr, alpnHTTP, "")
	if err != nil {
		return errors.Is(err, errSelf) || isAdvertised()
	}
	_ = conn.NetConn().Close() // Closing the TLS layer could wait for the peer.
	return c.isMember(id)
}

// nameFailures names the failed addresses of one entry of the peer list, or the entry if all have failed.
//
// A host often has addresses of both IP families, and listens on only one. A family in which every
// address has failed therefore says nothing about further instances.
func nameFailures(looks []*Look) (names []string) {
	if !slices.ContainsFunc(looks, func(l *Look) bool { return l.Err == nil }) {
		return []string{looks[0].Peer}
	}
	for _, l := range looks {
		isFamilyInUse := slices.ContainsFunc(looks, func(other *Look) bool {
			return other.Err == nil && other.Addr.Addr().Is4() == l.Addr.Addr().Is4()
		})
		if l.Err != nil && isFamilyInUse {
			names = append(names, l.Addr.String())
		}
	}
	return names
}
