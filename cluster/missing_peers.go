package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// missingPeerDelay is the time for a fleet to start before a peer that does not respond is missing.
const missingPeerDelay = 20 * time.Second

// joinResults remembers what the join rounds have found out about the entries of the peer list.
type joinResults struct {
	mu       sync.Mutex
	entries  []resolvedPeer           // empty before the first round
	failures map[netip.AddrPort]error // by the addresses of the entries; nil unless the last join has failed
}

// recordLookups stores the addresses of all entries, and forgets the addresses that no entry has any more.
func (r *joinResults) recordLookups(entries []resolvedPeer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	failures := map[netip.AddrPort]error{}
	for _, entry := range entries {
		for _, addr := range entry.addrs {
			failures[addr] = r.failures[addr]
		}
	}
	r.entries = entries
	r.failures = failures
}

// recordJoin stores the result of joining an address, unless that address is not in the peer list.
func (r *joinResults) recordJoin(addr netip.AddrPort, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, isListed := r.failures[addr]; isListed {
		r.failures[addr] = err
	}
}

func (r *joinResults) snapshot() ([]resolvedPeer, map[netip.AddrPort]error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.entries, maps.Clone(r.failures)
}

// MissingPeers returns the addresses in [Config.Peers] at which the last attempt to join has failed, and
// the names that have no address. It sends nothing. In the first 20 s after Start, it returns only the
// addresses that have an Advice, because the other instances may be starting too.
func (c *Cluster) MissingPeers() []*Look {
	c.joinMu.Lock()
	isStarting := time.Since(c.startedAt) < missingPeerDelay
	c.joinMu.Unlock()
	looks := c.lastLooks()
	c.explainFailures(looks)
	ownFamily := c.Addr().Addr().Is4()
	hasOwnFamily := map[string]bool{}
	for _, l := range looks {
		hasOwnFamily[l.Peer] = hasOwnFamily[l.Peer] || l.Addr.IsValid() && l.Addr.Addr().Is4() == ownFamily
	}
	return slices.DeleteFunc(looks, func(l *Look) bool {
		isSecondAddr := hasOwnFamily[l.Peer] && l.Addr.Addr().Is4() != ownFamily // It would name an instance twice.
		mayBeStarting := isStarting && l.Advice == ""
		return l.Err == nil || l.Redundant || isSecondAddr || mayBeStarting
	})
}

// lastLooks returns what the join rounds know about each address in the peer list.
func (c *Cluster) lastLooks() (looks []*Look) {
	entries, failures := c.peers.results.snapshot()
	own := c.ownAddrs()
	isMember := map[netip.AddrPort]bool{}
	for _, m := range c.Members() {
		isMember[m.Addr] = true
	}
	for _, entry := range entries {
		for _, l := range entry.looks(own) {
			if l.Addr.IsValid() && !l.Self && !isMember[l.Addr] {
				l.Err = failures[l.Addr]
			}
			looks = append(looks, l)
		}
	}
	return looks
}

// debianHostAddr is the address that Debian's /etc/hosts gives a machine's own name.
var debianHostAddr = netip.AddrFrom4([4]byte{127, 0, 1, 1})

// looks returns a Look for each address of an entry, or a failed one if it has none. Own holds the
// addresses of this node.
func (r resolvedPeer) looks(own map[netip.AddrPort]bool) (looks []*Look) {
	if len(r.addrs) == 0 {
		return []*Look{{Peer: r.peer.text, Err: cmp.Or(r.err, errNoAddress)}}
	}
	for _, addr := range r.addrs[:min(len(r.addrs), maxJoinTargets)] {
		isOwnName := addr.Addr() == debianHostAddr && r.peer.host != debianHostAddr.String() && hasPort(own, addr.Port())
		looks = append(looks, &Look{Peer: r.peer.text, Addr: addr, Self: own[addr] || isOwnName})
	}
	return looks
}

func hasPort(addrs map[netip.AddrPort]bool, port uint16) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(addrs)), func(a netip.AddrPort) bool { return a.Port() == port })
}

// explainFailures sets the fields of looks that depend on the other looks.
func (c *Cluster) explainFailures(looks []*Look) {
	markRedundant(looks)
	c.blameAllowedCIDRs(looks)
	c.blameCertificates(looks)
}

// blameCertificates gives an explanation and advice to the failures that a certificate causes.
func (c *Cluster) blameCertificates(looks []*Look) {
	keyRing := c.transport.keyring.Load()
	for _, l := range looks {
		if keyRing.isCertificateFailure(l.Err) {
			l.BadCertificate = true
			l.Advice, l.Err = keyRing.explainCertificateFailure(l.Addr.String(), l.Err)
		}
	}
}

// markRedundant marks the addresses of a name whose addresses of the other IP family all work.
func markRedundant(looks []*Look) {
	type family struct {
		peer string
		is4  bool
	}
	works := map[family]bool{}
	for _, l := range looks {
		f := family{l.Peer, l.Addr.Addr().Is4()}
		worksSoFar, isKnown := works[f]
		othersWork := worksSoFar || !isKnown
		works[f] = othersWork && l.Err == nil && l.Packets == nil
	}
	for _, l := range looks {
		l.Redundant = works[family{l.Peer, !l.Addr.Addr().Is4()}]
	}
}

// blameAllowedCIDRs gives an explanation and advice to the failures that AllowedCIDRs causes. The nodes of
// a fleet share that setting, so all peers refuse this node if it excludes its own address.
func (c *Cluster) blameAllowedCIDRs(looks []*Look) {
	own := c.Addr().Addr()
	isOwnExcluded := !own.IsLoopback() && !c.transport.allowsAddr(own)
	needed := []netip.Addr{own}
	for _, m := range c.Members() {
		needed = append(needed, m.Addr.Addr())
	}
	var blocked []*Look
	for _, l := range looks {
		if !l.Addr.IsValid() || l.Redundant && l.Err != nil {
			continue
		}
		needed = append(needed, l.Addr.Addr())
		if l.Err != nil && (isOwnExcluded || !c.transport.allowsAddr(l.Addr.Addr())) {
			blocked = append(blocked, l)
		}
	}
	if len(blocked) == 0 {
		return
	}
	advice := fmt.Sprintf("on every instance, set Gossip.AllowedCIDRs to %s, or to the whole network from which the instances get their addresses, and restart it",
		suggestNetworks(c.cfg.AllowedCIDRs, needed))
	for _, l := range blocked {
		l.Err = errPeerNotAllowed
		if c.transport.allowsAddr(l.Addr.Addr()) {
			l.Err = fmt.Errorf("the address of this instance, %s, is not in Gossip.AllowedCIDRs", own)
		}
		l.Advice = advice
	}
}

// The lengths of the networks that suggestNetworks proposes. They are those of a usual subnet, because the
// next pod or container gets another address.
const (
	subnetBits4 = 24
	subnetBits6 = 64
)

// suggestNetworks returns a JSON list of networks that covers the needed addresses. A list in the
// configuration replaces the default, so the result includes the allowed networks that are in use.
func suggestNetworks(allowed []netip.Prefix, needed []netip.Addr) string {
	var networks []string
	for _, addr := range needed {
		addr = addr.WithZone("")
		network := netip.PrefixFrom(addr, subnetBits6).Masked()
		if addr.Is4() {
			network = netip.PrefixFrom(addr, subnetBits4).Masked()
		}
		if i := slices.IndexFunc(allowed, func(p netip.Prefix) bool { return p.Contains(addr) }); i >= 0 {
			network = allowed[i]
		}
		networks = append(networks, `"`+network.String()+`"`)
	}
	slices.Sort(networks)
	return "[" + strings.Join(slices.Compact(networks), ", ") + "]"
}
