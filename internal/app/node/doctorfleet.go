package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// groupFleet is the heading of how instances share.
const groupFleet = "sharing"

func (s *gossipStorage) checks(n *Node) []doctor.Check {
	return []doctor.Check{
		{Group: groupFleet, Name: "members", Run: func(ctx context.Context) []doctor.Finding { return s.checkMembers(ctx, n) }},
		{Group: groupFleet, Name: "peers", Run: s.checkPeers},
	}
}

// troubles say what mends each state of a cluster that does not share; where there is
// nothing, its reason says so already.
var troubles = map[string]string{
	cluster.StateAlone:   "see what is said of the peers",
	cluster.StateUnbound: "free the port (ss -tulpn), or set Gossip.BindPort, and the port in Gossip.Peers",
}

// checkMembers tells what the cluster knows by itself, and who is configured otherwise.
func (s *gossipStorage) checkMembers(ctx context.Context, n *Node) []doctor.Finding {
	st := s.Cluster.Status()
	found := []doctor.Finding{{Name: "address", State: doctor.Right, Seen: "others are told to reach this instance at " + st.Self.Addr}}
	state, reason := s.Cluster.Trouble()
	switch {
	case n.cfg.Apart && state != cluster.StateUnbound:
		return found
	case state != "":
		return append(found, doctor.Finding{Name: "members", State: doctor.Wrong, Seen: state + ": " + reason, Do: troubles[state]})
	}
	found = append(found, doctor.Finding{Name: "members", State: doctor.Right, Seen: fmt.Sprintf("%d, this instance included", len(st.Members))})
	for _, m := range st.Members {
		if !slices.Equal(m.Fingerprints, st.Fingerprints) {
			found = append(found, doctor.Finding{
				Name: "secret key", State: doctor.Note, Seen: fmt.Sprintf("member %s has other keys in its ring, or in another order", m.Name),
				Do: "finish the rotation there: orthanc-oauth keyring show",
			})
		}
	}
	apart := s.checkShared(ctx, n.now().servers)
	if len(apart) > 0 { // a member that has just started has no key yet
		taskgroup.Sleep(ctx, time.Second)
		apart = s.checkShared(ctx, n.now().servers)
	}
	return append(found, apart...)
}

// checkShared names the members that are not configured for a server's tokens. Which of the
// settings differs, this node cannot tell.
func (s *gossipStorage) checkShared(ctx context.Context, servers []*server) (found []doctor.Finding) {
	for _, srv := range servers {
		if srv.source.Key() == "" {
			continue // a moment after the start
		}
		for _, m := range s.Without(ctx, srv.source.Key()) {
			found = append(found, notSharing(m, srv.conf.Name, s.Cluster.Self().Meta.Version))
		}
	}
	return found
}

// notSharing describes a member that shares no token for a server. The settings are blamed only
// if the member runs the same version, because another version may read equal files differently.
func notSharing(m cluster.Member, server, ownVersion string) doctor.Finding {
	f := doctor.Finding{
		Name: "configuration", State: doctor.Wrong,
		Seen: fmt.Sprintf("member %s shares no token for server %s: it has different settings", m.Name, server),
		Do:   "configure server " + server + " on both with the same TokenEndpoint, ClientId, client secret, Scope and Audience",
	}
	if m.Meta.Version != ownVersion {
		f.State = doctor.Note
		f.Seen = fmt.Sprintf("member %s shares no token for server %s; it runs version %s and this instance runs %s, so their settings are not compared",
			m.Name, server, cmp.Or(m.Meta.Version, "unknown"), ownVersion)
		f.Do = "upgrade both to the same version; if they still share no token, " + f.Do
	}
	return f
}

// checkPeers calls every address of Peers.
func (s *gossipStorage) checkPeers(ctx context.Context) []doctor.Finding {
	looks, err := s.Cluster.Examine(ctx, s.conf.Peers)
	if err != nil {
		return []doctor.Finding{{Name: "peers", State: doctor.Wrong, Seen: err.Error(), Do: "correct Gossip.Peers"}}
	}
	if len(looks) == 0 {
		return []doctor.Finding{{Name: "peers", State: doctor.Note, Seen: "Gossip.Peers is empty: this instance shares nothing until another one names it", Do: "name the other instances in Gossip.Peers"}}
	}
	var found []doctor.Finding
	for _, l := range looks {
		if !l.Self {
			found = append(found, describe(l))
		}
	}
	if len(found) == 0 {
		return []doctor.Finding{{Name: "peers", State: doctor.Wrong, Seen: "every address of Gossip.Peers is this instance's own", Do: "name the other instances in Gossip.Peers"}}
	}
	return found
}

// describe says what came of calling a peer.
func describe(l *cluster.Look) doctor.Finding {
	f := doctor.Finding{Name: "peer " + l.Peer, State: doctor.Wrong}
	name, do := netutil.Trouble(l.Err, "Gossip.Peers")
	at := l.Addr.String()
	switch {
	case l.Err == nil && l.Packets == nil:
		f.State, f.Seen = doctor.Right, at+" answers over TCP and UDP, with the same secret key"
	case l.Err == nil:
		f.Seen, f.Do = at+" answers over TCP but not over UDP", "open UDP in both directions as well, and check that the peer can reach this instance at Gossip.AdvertiseAddr"
	case l.OtherKey:
		f.Seen, f.Do = at+" has another secret key or ClusterName", "copy the file of SecretKeyFile from one to the other; orthanc-oauth keyring show tells them apart"
	case name != "":
		f.Seen, f.Do = name, do
	case !l.Addr.IsValid():
		f.Seen, f.Do = l.Err.Error(), "correct Gossip.Peers, or this machine's DNS"
	case netutil.IsTimeout(l.Err):
		f.Seen, f.Do = at+" does not answer in time", "open TCP and UDP in the firewalls between the two, and check that the machine is running"
	case netutil.IsDial(l.Err):
		f.Seen, f.Do = at+" refuses the connection", "start the instance there, or correct the port in Gossip.Peers"
	default:
		f.Seen, f.Do = at+" is not an instance of this fleet: "+l.Err.Error(), "correct the port in Gossip.Peers: another program listens there"
	}
	return f
}

func (s *redisStorage) checks(*Node) []doctor.Check {
	return []doctor.Check{{Group: groupFleet, Name: "redis", Run: s.check}}
}

// check says whether Redis can be used, and what it does with what it is given.
func (s *redisStorage) check(ctx context.Context) []doctor.Finding {
	i := s.Inspect(ctx)
	if !i.Usable {
		return []doctor.Finding{{Name: "redis", State: doctor.Wrong, Seen: "cannot be used: " + i.Reason, Do: redis.Hint(i.Reason)}}
	}
	found := []doctor.Finding{{Name: "redis", State: doctor.Right, Seen: "reads and writes work" + s.how + "; version " + cmp.Or(i.Version, "unknown")}}
	if i.Hidden {
		return append(found, doctor.Finding{Name: "redis memory", State: doctor.Note, Seen: "unknown: the Redis user may not send INFO, which is optional"})
	}
	return append(found, memoryOf(i), persistenceOf(i))
}

func memoryOf(i redis.Inspection) doctor.Finding {
	seen := fmt.Sprintf("%.1f MB are in use, without a limit", float64(i.Memory)/1e6)
	if i.MaxMemory > 0 {
		seen = fmt.Sprintf("%.1f of %.1f MB are in use, policy %s", float64(i.Memory)/1e6, float64(i.MaxMemory)/1e6, i.Policy)
	}
	f := doctor.Finding{Name: "redis memory", State: doctor.Right, Seen: seen}
	if i.Evicted > 0 {
		f.State = doctor.Wrong
		f.Seen += fmt.Sprintf("; %d keys have been evicted since Redis started; an evicted token has to be requested again", i.Evicted)
		f.Do = "raise maxmemory, or give the fleet a Redis of its own"
	}
	return f
}

func persistenceOf(i redis.Inspection) doctor.Finding {
	switch {
	case i.CannotWrite:
		return doctor.Finding{Name: "redis disk", State: doctor.Wrong, Seen: "its last snapshot failed; it may refuse writes", Do: "look at Redis's disk and its log"}
	case i.Persistent:
		return doctor.Finding{Name: "redis disk", State: doctor.Right, Seen: "it keeps an append-only file; tokens in it are sealed"}
	}
	return doctor.Finding{Name: "redis disk", State: doctor.Right, Seen: "no append-only file, and none is needed"}
}
