package diagnosis

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file describes the other instances.

// Fleet is what an instance knows about the others. The zero value stands for a single instance.
type Fleet struct {
	// HasUnseenPeers says that there may be other instances about which nothing is known, as with Redis.
	HasUnseenPeers bool
	Cluster        ClusterStatus
}

// MemberFlags is what a member reports about its studies.
type MemberFlags struct {
	HasList       bool `json:"has_list"`             // It keeps a list of unsent studies.
	ProxyList     bool `json:"proxy_list,omitempty"` // Its proxy keeps all of that list, because it cannot forward.
	Forwards      bool `json:"forwards"`             // At least one server has Forward.
	ForwardsToAll bool `json:"forwards_to_all"`      // Every server has Forward.
	Waiting       bool `json:"waiting"`              // Studies have failed or are delayed.
	Held          bool `json:"held"`
	Lost          bool `json:"lost"`
	Unchecked     bool `json:"unchecked,omitempty"`
	Fault         bool `json:"fault"`       // Forwarding or resending has a problem of its own.
	MayBeOver     bool `json:"may_be_over"` // ServerProblem.MayBeOver is true of every server with a problem.
}

func (f *MemberFlags) canForward() bool { return f.HasList && !f.ProxyList }

func (a Assessment) serversWithoutForward() (names []string) {
	for _, s := range a.Servers {
		if s.Forward == nil {
			names = append(names, s.Name)
		}
	}
	return names
}

// CompareForwarding returns a notice for each sign that Forward was forgotten on an instance. A difference
// can be intended, so only the doctor shows them. Instances that cannot forward are left out.
func (a Assessment) CompareForwarding() (notices []Notice) {
	own := a.Flags()
	forwardsMore := func(x, y *MemberFlags) bool {
		if x == nil || y == nil || !x.canForward() || !y.canForward() {
			return false
		}
		if y.Forwards {
			return x.ForwardsToAll && !y.ForwardsToAll
		}
		return x.Forwards
	}
	add := func(text, where, server string) {
		notices = append(notices, Notice{
			Kind: NoticeForwardDiffers, Text: text,
			Remedy: hint.Do(`unless that is intended, set "Forward": true `+where+", and list the skipped studies with {command}, or with a longer period; "+adviceOnSend, dryRunCommand(server)),
		}.judged())
	}
	if names := PeerNames(a.fleet.selectPeers(func(m MemberStatus) bool { return forwardsMore(m.Flags, &own) })); len(names) > 0 {
		add(wording.WithVerb(names, "has", "have")+" Forward, but this instance does not forward to "+wording.AbbreviateNames(a.serversWithoutForward())+".", "here too", hint.ServerArgument(a.serversWithoutForward()...))
	}
	if names := PeerNames(a.fleet.selectPeers(func(m MemberStatus) bool { return forwardsMore(&own, m.Flags) })); len(names) > 0 {
		add("This instance forwards, but "+wording.WithVerb(names, "has", "have")+" a server without Forward.", "there too", a.ServerArgument())
	}
	return notices
}

// DescribeProblems says why a member needs attention, or returns "" if it reports nothing that does.
func (m MemberStatus) DescribeProblems() string {
	flags := cmp.Or(m.Flags, new(MemberFlags))
	var parts []string
	add := func(applies bool, text string) {
		if applies {
			parts = append(parts, text)
		}
	}
	add(m.Sending == SendingStopped && !flags.MayBeOver, "cannot send")
	add(m.Sending == SendingPartial && !flags.MayBeOver, "cannot send to some servers")
	add(m.Sending == SendingAtRisk, "uploads will fail soon")
	add(flags.Fault, "forwarding or resending has a problem")
	add(flags.Lost, "studies are lost")
	add(flags.Held, "studies are held")
	add(flags.Waiting, "studies are waiting")
	add(flags.Unchecked, "failed uploads are unchecked")
	return strings.Join(parts, ", ")
}

// scope returns the words that keep good news from seeming to cover other instances.
func (f Fleet) scope() string {
	if f.HasUnseenPeers || f.Cluster.Enabled {
		return " on this instance"
	}
	return ""
}

// peers returns the other members, sorted by name. Members that share a name get their address added.
func (f Fleet) peers() (peers []MemberStatus) {
	counts := f.countNames()
	for _, m := range f.Cluster.Members {
		m.Name = counts.uniqueName(m.Name, m.Address)
		if !m.Self {
			peers = append(peers, m)
		}
	}
	slices.SortFunc(peers, func(a, b MemberStatus) int { return cmp.Compare(a.Name, b.Name) })
	return peers
}

// nameCounts says how many instances have each name, which defaults to the host name.
type nameCounts map[string]int

func (f Fleet) countNames() nameCounts {
	counts := nameCounts{}
	for _, m := range f.Cluster.Members {
		counts[m.Name]++
	}
	for _, m := range f.Cluster.Offline {
		counts[m.Name]++
	}
	return counts
}

func (c nameCounts) uniqueName(name, address string) string {
	if name != "" && c[name] > 1 {
		return name + " (" + address + ")"
	}
	return cmp.Or(name, address)
}

// UniqueName returns the name of an instance, followed by its address if another instance has the same name.
func (c ClusterStatus) UniqueName(name, address string) string {
	return Fleet{Cluster: c}.countNames().uniqueName(name, address)
}

// ownMachineHosts are the addresses of localhost, and the one that Debian gives the machine's own name.
var ownMachineHosts = []string{"127.0.0.1", "::1", "127.0.1.1"}

// MemberAddress returns the address that an instance advertises if it listens at an address from
// Gossip.Peers. The two differ for localhost, because an instance advertises its machine's address.
func (c ClusterStatus) MemberAddress(peerAddress string) string {
	peer, err := netip.ParseAddrPort(peerAddress)
	self := slices.IndexFunc(c.Members, func(m MemberStatus) bool { return m.Self })
	if err != nil || self < 0 || !slices.Contains(ownMachineHosts, peer.Addr().String()) {
		return peerAddress
	}
	isAdvertised := slices.ContainsFunc(c.Offline, func(m OfflineMember) bool { return m.Address == peerAddress })
	own, err := netip.ParseAddrPort(c.Members[self].Address)
	if err != nil || isAdvertised || own.Addr().IsLoopback() {
		return peerAddress
	}
	return netip.AddrPortFrom(own.Addr(), peer.Port()).String()
}

func (f Fleet) selectPeers(test func(MemberStatus) bool) (selected []doctor.Peer) {
	for _, m := range f.peers() {
		if test(m) {
			selected = append(selected, doctor.Peer{Name: m.Name, ID: m.ID, Address: m.Address, Attention: m.DescribeProblems()})
		}
	}
	return selected
}

// PeerNames returns the name of each peer.
func PeerNames(peers []doctor.Peer) (names []string) {
	for _, p := range peers {
		names = append(names, p.Name)
	}
	return names
}

// describePeers names the peers that report a problem, and those that have disappeared. Server is the
// argument for a command that tests a server.
func (f Fleet) describePeers(server string) (notices []Notice) {
	troubled := f.selectPeers(func(m MemberStatus) bool { return m.DescribeProblems() != "" })
	for len(troubled) > 0 {
		problems := troubled[0].Attention
		notices = append(notices, DescribePeerTrouble(f.selectPeers(func(m MemberStatus) bool { return m.DescribeProblems() == problems })))
		troubled = slices.DeleteFunc(troubled, func(p doctor.Peer) bool { return p.Attention == problems })
	}
	idle := f.selectPeers(func(m MemberStatus) bool { return m.DescribeProblems() == "" && m.Flags != nil && m.Flags.MayBeOver })
	if len(idle) > 0 {
		notices = append(notices, Notice{
			Kind: NoticePeerMayBeOver, Peers: idle,
			Text:   "No study is waiting on " + wording.AbbreviateNames(PeerNames(idle)) + ", but the last request there failed.",
			Advice: "to check whether that is over, run " + hint.Command{"test", server}.String() + " there",
		})
	}
	return slices.Concat(notices, f.describeOffline(), f.describeMissing(), f.describeOldPeers())
}

// DescribePeerTrouble returns the notice about peers that all report the same problems.
func DescribePeerTrouble(peers []doctor.Peer) Notice {
	names := PeerNames(peers)
	return Notice{
		Kind: NoticePeerTrouble, Peers: peers,
		Text:   wording.WithVerb(names, "needs", "need") + " attention: " + peers[0].Attention + ".",
		Advice: "for the cause, run orthanc-oauth status on " + wording.AbbreviateNames(names) + ", or open the web page there",
	}
}

// HadUnsentStudies reports whether studies were waiting, held, unchecked or lost when the instance was last seen.
func (m OfflineMember) HadUnsentStudies() bool {
	return m.Flags != nil && (m.Flags.Waiting || m.Flags.Held || m.Flags.Lost || m.Flags.Unchecked)
}

// The terms for an instance that has left the fleet. It is only disconnected if it is known to be running.
const (
	Offline      = "offline"
	Disconnected = "disconnected from gossip"
)

// Describe says since when the instance is Offline or Disconnected, and whether it had unsent studies.
func (m OfflineMember) Describe(term string) string {
	text := m.Name + " is " + term + "."
	if since, err := time.Parse(time.RFC3339, m.Since); err == nil {
		text = m.Name + " has been " + term + " since " + formatMinute(since) + "."
	}
	switch {
	case m.HadUnsentStudies() && m.Flags.Waiting:
		text += " Studies were waiting there."
	case m.HadUnsentStudies():
		text += " It had unsent studies."
	}
	return text
}

// AsPeer identifies the instance, and says in a few words what has become of it.
func (m OfflineMember) AsPeer() doctor.Peer {
	peer := doctor.Peer{Name: m.Name, Address: m.Address, Attention: Offline, IfRunning: Disconnected}
	if m.HadUnsentStudies() {
		peer.Attention += " with unsent studies"
		peer.IfRunning += " with unsent studies"
	}
	return peer
}

// OfflineMembers returns the offline instances. Those that share a name get their address added.
func (f Fleet) OfflineMembers() []OfflineMember {
	counts := f.countNames()
	offline := slices.Clone(f.Cluster.Offline)
	for i, m := range offline {
		offline[i].Name = counts.uniqueName(m.Name, m.Address)
	}
	return offline
}

func (f Fleet) describeOffline() []Notice {
	offline := f.OfflineMembers()
	if len(offline) == 0 {
		return nil
	}
	const check = "check the service and the gossip port (TCP and UDP)"
	n := Notice{Kind: NoticePeerOffline, Advice: "unless that is intended, " + check}
	var withStudies []string
	for _, m := range offline {
		n.Peers = append(n.Peers, m.AsPeer())
		if m.HadUnsentStudies() {
			withStudies = append(withStudies, m.Name)
		}
	}
	describe := func(term string) string {
		if len(offline) == 1 {
			return offline[0].Describe(term)
		}
		text := wording.AbbreviateNames(PeerNames(n.Peers)) + " are " + term + "."
		if len(withStudies) > 0 {
			text += " " + wording.AbbreviateNames(withStudies) + " had unsent studies."
		}
		return text
	}
	n.Text = describe(Offline)
	n.IfRunning = describe(Disconnected)
	if len(withStudies) > 0 {
		n.Advice = "start " + wording.AbbreviateNames(withStudies) + " again, so that those studies can be sent; if that does not help, " + check
	}
	return []Notice{n}
}

// describeMissing names the entries of Gossip.Peers that do not respond, which is all that an instance
// knows about a peer that was already down when it started. Before the first contact with the fleet, the
// state of the backend names them instead.
func (f Fleet) describeMissing() (notices []Notice) {
	if !f.Cluster.Joined {
		return nil
	}
	for _, m := range f.Cluster.Missing {
		advice := m.Remedy
		if advice.Advice == "" {
			advice = hint.Do("check the service and the gossip port (TCP and UDP), or remove the entry; {command} finds the cause", hint.Command{"doctor"})
		}
		i := slices.IndexFunc(notices, func(n Notice) bool { return n.Advice == advice.Advice })
		if i < 0 {
			i = len(notices)
			notices = append(notices, Notice{Kind: NoticePeerMissing, Remedy: advice})
		}
		n := &notices[i]
		n.Peers = append(n.Peers, doctor.Peer{Name: PeerEntryName(m.Peer, m.Address), Address: f.Cluster.MemberAddress(m.Address)})
		n.Text = "No response from " + wording.AbbreviateNames(PeerNames(n.Peers)) + " in Gossip.Peers."
		if m.Cause != "" {
			n.Text += " " + asSentence(m.Cause)
		}
	}
	return notices
}

// PeerEntryName names one address of an entry in Gossip.Peers.
func PeerEntryName(entry, address string) string {
	if strings.Contains(address, entry) {
		return address
	}
	if address == "" {
		return entry
	}
	return entry + " (" + address + ")"
}

// mayBeGoProgram reports whether a member says nothing about its transfers, like a Go program that embeds the
// cache. Its version is then not the product's. An instance says nothing only for a moment after its start.
func (m MemberStatus) mayBeGoProgram() bool {
	return m.Flags == nil && m.Sending == ""
}

// PreviousRelease is the oldest version that works in one fleet with this build. A test of package
// compattest requires it to be the latest release before the version in VERSION.
const PreviousRelease = "1.13.0"

// isTooOld reports whether a member is an instance whose version precedes PreviousRelease. A development
// build, whose version is not a number, counts as new.
func (m MemberStatus) isTooOld() bool {
	if m.mayBeGoProgram() {
		return false
	}
	version, isNumber := parseVersion(m.Version)
	oldest, _ := parseVersion(PreviousRelease)
	return isNumber && slices.Compare(version, oldest) < 0
}

// parseVersion returns the three numbers of a version, and ignores a suffix such as "-rc1". As text,
// 1.10.0 would precede 1.9.4.
func parseVersion(text string) (numbers []int, ok bool) {
	var major, minor, patch int
	_, err := fmt.Sscanf(text, "%d.%d.%d", &major, &minor, &patch)
	return []int{major, minor, patch}, err == nil
}

func (f Fleet) describeOldPeers() []Notice {
	old := f.selectPeers(MemberStatus.isTooOld)
	if len(old) == 0 {
		return nil
	}
	return []Notice{{
		Kind: NoticePeerUnknown, Peers: old, IsAboutOldPeers: true,
		Text: wording.WithVerb(PeerNames(old), "is", "are") + " too old to work with this instance, and may not report all problems. " +
			"Upgrade every instance to " + PreviousRelease + " or newer.",
	}}
}

// describeUnknownPeers says about whose studies this instance knows nothing.
func (f Fleet) describeUnknownPeers() []Notice {
	n := Notice{Kind: NoticePeerUnknown}
	n.Peers = f.selectPeers(func(m MemberStatus) bool {
		hasList := m.Flags != nil && m.Flags.HasList
		return !hasList && !m.isTooOld() && !m.mayBeGoProgram()
	})
	switch {
	case f.HasUnseenPeers:
		n.Text = "With Redis, this instance does not know the state of the others, so ask any that you have not listed."
	case len(n.Peers) > 0:
		n.Text = wording.WithVerb(PeerNames(n.Peers), "does", "do") + " not report unsent studies to this instance, so ask there too."
	default:
		return nil
	}
	return []Notice{n}
}

// describeSilentPeers names the members that are either Go programs or instances that have just started. A member
// without a version is certainly a Go program, which has no studies and cannot be asked.
func (f Fleet) describeSilentPeers() []Notice {
	silent := f.selectPeers(func(m MemberStatus) bool { return m.mayBeGoProgram() && m.Version != "" })
	if len(silent) == 0 {
		return nil
	}
	return []Notice{{
		Kind: NoticePeerUnknown, Peers: silent,
		Text: wording.WithVerb(PeerNames(silent), "reports", "report") + " no state, which is normal for a Go program or just after a start.",
	}}
}
