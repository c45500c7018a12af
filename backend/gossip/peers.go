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

// fleet returns the cluster that was passed to Start, or noPeers before that.
func (g *Gossip) fleet() Peers {
	if p := g.peers.Load(); p != nil {
		return *p
	}
	return noPeers{}
}

func (g *Gossip) isStarted() bool { return g.peers.Load() != nil }

// noPeers implements Peers for a node that has not been started. That node leads every key itself.
type noPeers struct{}

func (noPeers) Self() cluster.Member                                     { return cluster.Member{} }
func (noPeers) Order(string) []cluster.Member                            { return []cluster.Member{{Self: true}} }
func (noPeers) Members() []cluster.Member                                { return nil }
func (noPeers) Do(*http.Request, cluster.Member) (*http.Response, error) { return nil, errNextNode }
func (noPeers) RTT(string) time.Duration                                 { return 0 }
func (noPeers) Broadcast(string, []byte)                                 {}
func (noPeers) Joined() <-chan struct{}                                  { return nil }
func (noPeers) JoinNow()                                                 {}
func (noPeers) Meet(context.Context, string)                             {}
func (noPeers) Changed() <-chan struct{}                                 { return nil }
func (noPeers) HasPeers() bool                                           { return false }

// leaderOrder returns the key's order: the members in the sequence in which they are asked to lead.
func (g *Gossip) leaderOrder(key string) []cluster.Member { return g.fleet().Order(key) }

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

// hasPeerWithKey reports whether the key's order contains another member, responsive or not.
func (g *Gossip) hasPeerWithKey(key string) bool {
	return slices.ContainsFunc(g.leaderOrder(key), func(m cluster.Member) bool { return !m.Self })
}

// isCutOff reports whether this node sees no other member, although it has peers configured or has
// been part of a fleet.
func (g *Gossip) isCutOff() bool {
	p := g.fleet()
	if len(p.Members()) > 1 {
		return false
	}
	select {
	case <-p.Joined():
		return true
	default:
		return p.HasPeers()
	}
}

// peerByID returns the member with the given ID, unless that is this node.
func (g *Gossip) peerByID(id string) (cluster.Member, bool) {
	for _, m := range g.fleet().Members() {
		if m.ID == id && !m.Self {
			return m, true
		}
	}
	return cluster.Member{}, false
}
