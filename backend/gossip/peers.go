package gossip

import (
	"context"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/cluster"
)

// Peers is the part of a cluster that this package uses. *[cluster.Cluster] implements it and
// documents the methods.
type Peers interface {
	Self() cluster.Member
	Order(key string) []cluster.Member
	Members() []cluster.Member
	Do(req *http.Request, to cluster.Member) (*http.Response, error)
	RTT(id string) time.Duration
	Broadcast(name string, msg []byte)
	Joined() <-chan struct{}
	JoinNow()
	Meet(ctx context.Context, key string)
	Changed() <-chan struct{}
	HasPeers() bool
}

// selfID returns this node's member ID, or "" before Start.
func (g *Gossip) selfID() string {
	if p := g.peers.Load(); p != nil {
		return (*p).Self().ID
	}
	return ""
}

// leaderOrder returns the key's order: the members in the sequence in which they are asked to lead.
// Before Start, it contains only this node.
func (g *Gossip) leaderOrder(key string) []cluster.Member {
	if p := g.peers.Load(); p != nil {
		return (*p).Order(key)
	}
	return []cluster.Member{{Self: true}}
}

// eligiblePeers returns the key's order without this node and without suspects.
//
// The order ends with members that claim to have the key but have not proven a credential. Anyone
// with the gossip secret can forge such members, so they are included only while the list is
// shorter than readFanout.
func (g *Gossip) eligiblePeers(key string) (out []cluster.Member) {
	for _, m := range g.leaderOrder(key) {
		if m.Self || g.suspects.has(m.ID) {
			continue
		}
		if m.Vouched() || len(out) < readFanout {
			out = append(out, m)
		}
	}
	return out
}

// isInOrder reports whether the key's order contains the member with the given ID.
func (g *Gossip) isInOrder(key, id string) bool {
	return slices.ContainsFunc(g.leaderOrder(key), func(m cluster.Member) bool { return m.ID == id })
}

// members returns all members, including this node, or nil before Start.
func (g *Gossip) members() []cluster.Member {
	if p := g.peers.Load(); p != nil {
		return (*p).Members()
	}
	return nil
}

// hasPeerWithKey reports whether the key's order contains another member, responsive or not.
func (g *Gossip) hasPeerWithKey(key string) bool {
	return slices.ContainsFunc(g.leaderOrder(key), func(m cluster.Member) bool { return !m.Self })
}

// isCutOff reports whether this node sees no other member, although it has peers configured or has
// been part of a fleet.
func (g *Gossip) isCutOff() bool {
	p := g.peers.Load()
	if p == nil || len((*p).Members()) > 1 {
		return false
	}
	select {
	case <-(*p).Joined():
		return true
	default:
		return (*p).HasPeers()
	}
}

// peerByID returns the member with the given ID, unless that is this node.
func (g *Gossip) peerByID(id string) (cluster.Member, bool) {
	for _, m := range g.members() {
		if m.ID == id && !m.Self {
			return m, true
		}
	}
	return cluster.Member{}, false
}

// peerRTT returns the measured round-trip time to a member, or 0 if it is unknown.
func (g *Gossip) peerRTT(id string) time.Duration {
	if p := g.peers.Load(); p != nil {
		return (*p).RTT(id)
	}
	return 0
}
