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

// groupSharing is the heading of the findings about token sharing.
const groupSharing = "sharing"

func (b *gossipBackend) doctorChecks(n *Node) []doctor.Check {
	return []doctor.Check{
		{Group: groupSharing, Name: "members", Run: func(ctx context.Context) []doctor.Finding { return b.checkMembers(ctx, n) }},
		{Group: groupSharing, Name: "peers", Run: b.checkPeers},
	}
}

// clusterStateFixes holds advice for the cluster states that prevent sharing. A state has no entry
// if its reason already includes the fix.
var clusterStateFixes = map[string]string{
	cluster.StateAlone:   "see what is said of the peers",
	cluster.StateUnbound: "free the port (ss -tulpn), or set Gossip.BindPort, and the port in Gossip.Peers",
}

// checkMembers reports the cluster's own status, and the members whose key ring or server settings
// differ from this instance's.
func (b *gossipBackend) checkMembers(ctx context.Context, n *Node) []doctor.Finding {
	st := b.Cluster.Status()
	findings := []doctor.Finding{{Name: "address", State: doctor.StateOK, Observed: "others are told to reach this instance at " + st.Self.Addr}}
	state, reason := b.Cluster.Trouble()
	switch {
	case n.cfg.Standalone && state != cluster.StateUnbound:
		return findings
	case state != "":
		return append(findings, doctor.Finding{Name: "members", State: doctor.StateFailed, Observed: state + ": " + reason, Fix: clusterStateFixes[state]})
	}
	findings = append(findings, doctor.Finding{Name: "members", State: doctor.StateOK, Observed: fmt.Sprintf("%d, this instance included", len(st.Members))})
	for _, m := range st.Members {
		if !slices.Equal(m.Fingerprints, st.Fingerprints) {
			findings = append(findings, doctor.Finding{
				Name: "secret key", State: doctor.StateNote, Observed: fmt.Sprintf("member %s has other keys in its ring, or in another order", m.Name),
				Fix: "finish the rotation there: orthanc-oauth keyring show",
			})
		}
	}
	notSharing := b.checkTokenSharing(ctx, n.currentState().servers)
	if len(notSharing) > 0 { // a member that has just started has not derived its keys yet
		taskgroup.Sleep(ctx, time.Second)
		notSharing = b.checkTokenSharing(ctx, n.currentState().servers)
	}
	return append(findings, notSharing...)
}

// checkTokenSharing reports the members that are not configured for a server's tokens. This
// instance cannot tell which setting differs.
func (b *gossipBackend) checkTokenSharing(ctx context.Context, servers []*serverState) (findings []doctor.Finding) {
	for _, srv := range servers {
		if srv.source.Key() == "" {
			continue // the key is still being derived
		}
		for _, m := range b.Without(ctx, srv.source.Key()) {
			findings = append(findings, notSharingFinding(m, srv.conf.Name, b.Cluster.Self().Meta.Version))
		}
	}
	return findings
}

// notSharingFinding describes a member that shares no token for a server. The settings are blamed
// only if the member runs the same version, because another version may read equal files
// differently.
func notSharingFinding(m cluster.Member, server, ownVersion string) doctor.Finding {
	f := doctor.Finding{
		Name: "configuration", State: doctor.StateFailed,
		Observed: fmt.Sprintf("member %s shares no token for server %s: it has different settings", m.Name, server),
		Fix:      "configure server " + server + " on both with the same TokenEndpoint, ClientId, client secret, Scope and Audience",
	}
	if m.Meta.Version != ownVersion {
		f.State = doctor.StateNote
		f.Observed = fmt.Sprintf("member %s shares no token for server %s; it runs version %s and this instance runs %s, so their settings are not compared",
			m.Name, server, cmp.Or(m.Meta.Version, "unknown"), ownVersion)
		f.Fix = "upgrade both to the same version; if they still share no token, " + f.Fix
	}
	return f
}

// checkPeers probes every address in Gossip.Peers.
func (b *gossipBackend) checkPeers(ctx context.Context) []doctor.Finding {
	probes, err := b.Cluster.Examine(ctx, b.conf.Peers)
	if err != nil {
		return []doctor.Finding{{Name: "peers", State: doctor.StateFailed, Observed: err.Error(), Fix: "correct Gossip.Peers"}}
	}
	if len(probes) == 0 {
		return []doctor.Finding{{Name: "peers", State: doctor.StateNote, Observed: "Gossip.Peers is empty: this instance shares nothing until another one names it", Fix: "name the other instances in Gossip.Peers"}}
	}
	var findings []doctor.Finding
	for _, probe := range probes {
		if !probe.Self {
			findings = append(findings, peerFinding(probe))
		}
	}
	if len(findings) == 0 {
		return []doctor.Finding{{Name: "peers", State: doctor.StateFailed, Observed: "every address of Gossip.Peers is this instance's own", Fix: "name the other instances in Gossip.Peers"}}
	}
	return findings
}

// peerFinding converts the result of probing a peer into a finding.
func peerFinding(probe *cluster.Look) doctor.Finding {
	f := doctor.Finding{Name: "peer " + probe.Peer, State: doctor.StateFailed}
	dnsProblem, dnsFix := netutil.DNSHint(probe.Err, "Gossip.Peers")
	addr := probe.Addr.String()
	switch {
	case probe.Err == nil && probe.Packets == nil:
		f.State, f.Observed = doctor.StateOK, addr+" answers over TCP and UDP, with the same secret key"
	case probe.Err == nil:
		f.Observed, f.Fix = addr+" answers over TCP but not over UDP", "open UDP in both directions as well, and check that the peer can reach this instance at Gossip.AdvertiseAddr"
	case probe.OtherKey:
		f.Observed, f.Fix = addr+" has another secret key or ClusterName", "copy the file of SecretKeyFile from one to the other; orthanc-oauth keyring show tells them apart"
	case dnsProblem != "":
		f.Observed, f.Fix = dnsProblem, dnsFix
	case !probe.Addr.IsValid():
		f.Observed, f.Fix = probe.Err.Error(), "correct Gossip.Peers, or this machine's DNS"
	case netutil.IsTimeout(probe.Err):
		f.Observed, f.Fix = addr+" does not answer in time", "open TCP and UDP in the firewalls between the two, and check that the machine is running"
	case netutil.IsDial(probe.Err):
		f.Observed, f.Fix = addr+" refuses the connection", "start the instance there, or correct the port in Gossip.Peers"
	default:
		f.Observed, f.Fix = addr+" is not an instance of this fleet: "+probe.Err.Error(), "correct the port in Gossip.Peers: another program listens there"
	}
	return f
}

func (b *redisBackend) doctorChecks(*Node) []doctor.Check {
	return []doctor.Check{{Group: groupSharing, Name: "redis", Run: b.checkRedis}}
}

// checkRedis reports whether Redis is usable, and on its memory use and persistence.
func (b *redisBackend) checkRedis(ctx context.Context) []doctor.Finding {
	info := b.Inspect(ctx)
	if !info.Usable {
		return []doctor.Finding{{Name: "redis", State: doctor.StateFailed, Observed: "cannot be used: " + info.Reason, Fix: redis.Hint(info.Reason)}}
	}
	findings := []doctor.Finding{{Name: "redis", State: doctor.StateOK, Observed: "reads and writes work" + b.transportSuffix + "; version " + cmp.Or(info.Version, "unknown")}}
	if info.Hidden {
		return append(findings, doctor.Finding{Name: "redis memory", State: doctor.StateNote, Observed: "unknown: the Redis user may not send INFO, which is optional"})
	}
	return append(findings, redisMemoryFinding(info), redisPersistenceFinding(info))
}

func redisMemoryFinding(info redis.Inspection) doctor.Finding {
	observed := fmt.Sprintf("%.1f MB are in use, without a limit", float64(info.Memory)/1e6)
	if info.MaxMemory > 0 {
		observed = fmt.Sprintf("%.1f of %.1f MB are in use, policy %s", float64(info.Memory)/1e6, float64(info.MaxMemory)/1e6, info.Policy)
	}
	f := doctor.Finding{Name: "redis memory", State: doctor.StateOK, Observed: observed}
	if info.Evicted > 0 {
		f.State = doctor.StateFailed
		f.Observed += fmt.Sprintf("; %d keys have been evicted since Redis started; an evicted token has to be requested again", info.Evicted)
		f.Fix = "raise maxmemory, or give the fleet a Redis of its own"
	}
	return f
}

func redisPersistenceFinding(info redis.Inspection) doctor.Finding {
	switch {
	case info.CannotWrite:
		return doctor.Finding{Name: "redis disk", State: doctor.StateFailed, Observed: "its last snapshot failed; it may refuse writes", Fix: "look at Redis's disk and its log"}
	case info.Persistent:
		return doctor.Finding{Name: "redis disk", State: doctor.StateOK, Observed: "it keeps an append-only file; tokens in it are sealed"}
	}
	return doctor.Finding{Name: "redis disk", State: doctor.StateOK, Observed: "no append-only file, and none is needed"}
}
