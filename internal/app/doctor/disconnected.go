package doctor

import (
	"slices"
	"strings"

	"orthanc-oauth/internal/util/phrase"
)

const disconnected = "disconnected from gossip"

// RewordAsDisconnected returns a text and its peers without the claim that they are offline. An instance that
// has left the fleet may still be running, for example with another gossip secret.
//
// It reads sentences, because a reply of 1.9.4 makes this claim only in its text.
func RewordAsDisconnected(text string, peers []Peer) (string, []Peer) {
	peers = slices.Clone(peers)
	for i, peer := range peers {
		peers[i].Attention = strings.Replace(peer.Attention, phrase.Offline, disconnected, 1)
		peers[i].hasResponded = true
	}
	for _, claim := range []string{phrase.IsOffline, phrase.AreOffline, phrase.HasBeenOffline} {
		text = strings.ReplaceAll(text, " "+claim, " "+strings.TrimSuffix(claim, phrase.Offline)+disconnected)
	}
	return text, peers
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
				f.Observed, f.Peers = RewordAsDisconnected(f.Observed, f.Peers)
			}
		}
	}
}
