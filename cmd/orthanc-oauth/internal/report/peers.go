package report

import (
	"context"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// Instances report on each other. A report about several of them shows each problem once, and prefers
// the account of the instance that has it.

// Identify returns the name and the ID by which the other members know an instance. The result is empty
// without gossip, and if the instance does not respond.
func Identify(ctx context.Context, c *apiclient.Client, url string) doctor.Peer {
	return FetchMembers(ctx, c, url).self()
}

func (view MembersResult) self() doctor.Peer {
	if view.Succeeded() {
		for _, m := range view.Members {
			if m.Self {
				return doctor.Peer{Name: m.Name, ID: m.ID, Address: m.Address}
			}
		}
	}
	return doctor.Peer{}
}

// withoutAsked returns the peers that have not been asked themselves.
func withoutAsked(peers, asked []doctor.Peer) []doctor.Peer {
	return slices.DeleteFunc(slices.Clone(peers), func(p doctor.Peer) bool {
		return p.ID != "" && slices.ContainsFunc(asked, func(a doctor.Peer) bool { return a.ID == p.ID })
	})
}

// withoutNamed returns the peers that are not among those that a report has named already.
func withoutNamed(peers, named []doctor.Peer) []doctor.Peer {
	return slices.DeleteFunc(slices.Clone(peers), func(p doctor.Peer) bool {
		return slices.ContainsFunc(named, func(n doctor.Peer) bool { return n.Address == p.Address && (p.Address != "" || n.Name == p.Name) })
	})
}

// removeRepeatedPeers removes from the situations of the asked instances each notice about peers that
// another part of the report covers. The isolated instances say themselves why they are not connected.
func removeRepeatedPeers(situations []*[]diagnosis.Notice, asked, isolated []doctor.Peer) {
	named := map[diagnosis.NoticeKind][]doctor.Peer{diagnosis.NoticePeerOffline: slices.Clone(isolated), diagnosis.NoticePeerMissing: slices.Clone(isolated)}
	for _, situation := range situations {
		for _, n := range *situation {
			if n.Kind == diagnosis.NoticePeerOffline { // It says more than a notice about a missing peer.
				named[diagnosis.NoticePeerMissing] = append(named[diagnosis.NoticePeerMissing], n.Peers...)
			}
		}
	}
	for _, situation := range situations {
		var kept []diagnosis.Notice
		for _, n := range *situation {
			rest := withoutNamed(withoutAsked(n.Peers, asked), named[n.Kind])
			if len(rest) == 0 && len(n.Peers) > 0 {
				continue
			}
			if n.Kind == diagnosis.NoticePeerTrouble && len(rest) < len(n.Peers) {
				n = diagnosis.DescribePeerTrouble(rest)
			}
			kept = append(kept, n)
		}
		for _, n := range kept {
			named[n.Kind] = append(named[n.Kind], n.Peers...)
		}
		*situation = kept
	}
}
