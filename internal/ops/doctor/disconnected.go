package doctor

import (
	"cmp"
	"slices"
)

// MarkRunning returns the peers without the claim that they are offline. An instance that has left the fleet may
// still be running, for example with another gossip secret.
func MarkRunning(peers []Peer) []Peer {
	peers = slices.Clone(peers)
	for i, peer := range peers {
		peers[i].Attention = cmp.Or(peer.IfRunning, peer.Attention)
		peers[i].hasResponded = true
	}
	return peers
}

// MarkRunning removes the claim that the finding's peers are offline.
func (f *Finding) MarkRunning() {
	f.Observed = cmp.Or(f.IfRunning, f.Observed)
	f.Peers = MarkRunning(f.Peers)
}

// rewordRespondingPeers keeps one check from calling a peer offline that has responded to another check.
func (r *Report) rewordRespondingPeers() {
	hasResponded := map[string]bool{} // by address
	for _, g := range r.Groups {
		for _, f := range g.Findings {
			for _, peer := range f.Peers {
				if peer.hasResponded {
					hasResponded[peer.Address] = true
				}
			}
		}
	}
	for _, g := range r.Groups {
		for i := range g.Findings {
			if f := &g.Findings[i]; slices.ContainsFunc(f.Peers, func(p Peer) bool { return hasResponded[p.Address] }) {
				f.MarkRunning()
			}
		}
	}
}
