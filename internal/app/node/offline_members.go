package node

import (
	"cmp"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/ops/diagnosis"
)

// offlineMembers returns the instances that have left the fleet in the past day and have not
// returned, the most recent first. An instance whose name has since appeared at another IP address
// has moved, as a recreated container does, and is left out. The same name at another port of the
// same machine is another instance, because the name defaults to the host name.
func offlineMembers(st cluster.Status, now time.Time) (offline []diagnosis.OfflineMember) {
	latestHost := map[string]string{} // by instance name
	for _, m := range st.Members {
		latestHost[m.Name] = hostOfAddress(m.Addr)
	}
	slices.SortFunc(st.Lost, func(a, b cluster.LostStatus) int {
		return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.Addr, b.Addr))
	})
	for _, lost := range st.Lost {
		if host, known := latestHost[lost.Name]; known && host != hostOfAddress(lost.Addr) {
			continue
		}
		latestHost[lost.Name] = hostOfAddress(lost.Addr)
		since := now.Add(-time.Duration(lost.Since) * time.Second)
		m := diagnosis.OfflineMember{Name: lost.Name, Address: lost.Addr, Since: since.UTC().Format(time.RFC3339), Flags: parseMemberFlags(lost.Note)}
		if m.HadUnsentStudies() || !isReplacedPod(lost.Name, st.Members) {
			offline = append(offline, m)
		}
	}
	return offline
}

// deploymentPodName matches the names that Kubernetes generates for the pods of a Deployment: its
// name, a hash of the pod template and a random suffix. The last two use an alphabet without vowels.
var deploymentPodName = regexp.MustCompile(`^(.+)-[bcdfghjklmnpqrstvwxz24-9]{6,10}-[bcdfghjklmnpqrstvwxz24-9]{5}$`)

// isReplacedPod reports whether name is that of a pod whose Deployment still has a member. Such a pod
// never returns under its name, so every upgrade would otherwise leave a warning for a day. A pod that
// is running but unreachable is still reported, as a missing address of Gossip.Peers.
func isReplacedPod(name string, members []cluster.MemberStatus) bool {
	pod := deploymentPodName.FindStringSubmatch(name)
	return pod != nil && slices.ContainsFunc(members, func(m cluster.MemberStatus) bool {
		other := deploymentPodName.FindStringSubmatch(m.Name)
		return other != nil && other[1] == pod[1]
	})
}

// missingPeers converts the peers that do not respond, and leaves out those that are known to be offline.
func missingPeers(looks []*cluster.Look, view diagnosis.ClusterStatus) (missing []diagnosis.MissingPeer) {
	for _, look := range looks {
		if _, isOffline := findOfflineMember(look, view); isOffline {
			continue
		}
		peer := diagnosis.MissingPeer{Peer: look.Peer, Address: addressOf(look), Advice: look.Advice}
		if look.Advice != "" {
			peer.Cause = look.Err.Error()
		}
		missing = append(missing, peer)
	}
	return missing
}

// findOfflineMember returns the instance that was last seen at a peer's address. The name of a stopped
// container has no address, so the host name is compared then.
func findOfflineMember(look *cluster.Look, view diagnosis.ClusterStatus) (_ diagnosis.OfflineMember, found bool) {
	address := view.MemberAddress(addressOf(look))
	for _, m := range view.Offline {
		isSameHost := look.Peer == m.Name || strings.HasPrefix(look.Peer, m.Name+".") || strings.HasPrefix(look.Peer, m.Name+":")
		if m.Address == address || !look.Addr.IsValid() && isSameHost {
			m.Name = view.UniqueName(m.Name, m.Address)
			return m, true
		}
	}
	return diagnosis.OfflineMember{}, false
}

// addressOf returns the address of a peer, or "" if its name has none.
func addressOf(look *cluster.Look) string {
	if !look.Addr.IsValid() {
		return ""
	}
	return look.Addr.String()
}

func hostOfAddress(address string) string {
	host, _, _ := net.SplitHostPort(address) // The cluster reports only valid addresses.
	return host
}
