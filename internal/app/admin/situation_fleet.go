package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// This file describes the other instances. None of its notices degrades this instance, because a load
// balancer would then take the healthy instances out of service too.

// Fleet is what an instance knows about the others. The zero value stands for a single instance.
type Fleet struct {
	// HasUnseenPeers says that there may be other instances about which nothing is known, as with Redis.
	HasUnseenPeers bool
	Cluster        ClusterStatus
}

// MemberFlags is what a member reports about its studies.
type MemberFlags struct {
	HasList       bool `json:"has_list"`        // It keeps a list of unsent studies.
	Forwards      bool `json:"forwards"`        // At least one server has Forward.
	ForwardsToAll bool `json:"forwards_to_all"` // Every server has Forward.
	Waiting       bool `json:"waiting"`         // Studies have failed or are delayed.
	Held          bool `json:"held"`
	Lost          bool `json:"lost"`
	Fault         bool `json:"fault"`       // Forwarding or resending has a problem of its own.
	MayBeOver     bool `json:"may_be_over"` // ServerProblem.MayBeOver is true of every server with a problem.
}

// Flags returns what this instance reports to the others.
func (a Assessment) Flags() MemberFlags {
	flags := MemberFlags{HasList: a.hasList, Fault: a.Backlog.Fault != nil}
	hasServer := func(test func(ServerStatus) bool) bool { return slices.ContainsFunc(a.Servers, test) }
	flags.Forwards = hasServer(func(s ServerStatus) bool { return s.Forward != nil })
	flags.ForwardsToAll = flags.Forwards && len(a.serversWithoutForward()) == 0
	hasCurrentProblem := hasServer(func(s ServerStatus) bool { return s.Problem != nil && !s.Problem.MayBeOver })
	flags.MayBeOver = !hasCurrentProblem && hasServer(func(s ServerStatus) bool { return s.Problem != nil })
	for _, n := range a.Notices {
		switch n.Kind {
		case NoticeHeld:
			flags.Held = true
		case NoticeLost:
			flags.Lost = true
		case NoticeForwardProblem:
			flags.Fault = true
		case NoticeKeepsFailing, NoticeNoResponse, NoticeWaiting, NoticeRetrying, NoticeNotShrinking:
			flags.Waiting = true
		case NoticeCannotSend, NoticeCatchingUp:
			flags.Waiting = flags.Waiting || n.HasWaitingStudies() || n.Degrades
		}
	}
	return flags
}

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
		if x == nil || y == nil || !x.HasList || !y.HasList {
			return false
		}
		if y.Forwards {
			return x.ForwardsToAll && !y.ForwardsToAll
		}
		return x.Forwards
	}
	add := func(text, where string) {
		notices = append(notices, Notice{
			Kind: NoticeForwardOff, Level: LevelInfo, Text: text,
			Advice: `unless that is intended, set "Forward": true ` + where + ", and find the studies that were not sent with orthanc-oauth verify SERVER",
		})
	}
	if names := a.fleet.namePeers(func(m MemberStatus) bool { return forwardsMore(m.Flags, &own) }); len(names) > 0 {
		add(withVerb(names, "has", "have")+" Forward, but this instance does not forward to "+AbbreviateNames(a.serversWithoutForward())+".", "here too")
	}
	if names := a.fleet.namePeers(func(m MemberStatus) bool { return forwardsMore(&own, m.Flags) }); len(names) > 0 {
		add("This instance forwards, but "+withVerb(names, "has", "have")+" a server without Forward.", "there too")
	}
	return notices
}

// describeProblems says why a member needs attention, or returns "" if it reports nothing that does.
func (m MemberStatus) describeProblems() string {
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

func (f Fleet) namePeers(test func(MemberStatus) bool) (names []string) {
	for _, m := range f.peers() {
		if test(m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// describePeers names the peers that report a problem, and those that have disappeared.
func (f Fleet) describePeers() (notices []Notice) {
	var byProblems []NameGroup
	var idle []string
	for _, m := range f.peers() {
		if problems := m.describeProblems(); problems != "" {
			byProblems = AddToGroup(byProblems, m.Name, problems)
		} else if m.Flags != nil && m.Flags.MayBeOver {
			idle = append(idle, m.Name)
		}
	}
	for _, group := range byProblems {
		notices = append(notices, Notice{
			Kind: NoticePeerTrouble, Level: LevelWarning,
			Text:   withVerb(group.Names, "needs", "need") + " attention: " + group.Text + ".",
			Advice: "for the cause, run orthanc-oauth status on " + AbbreviateNames(group.Names) + ", or open the web page there",
		})
	}
	if len(idle) > 0 {
		notices = append(notices, Notice{
			Kind: NoticePeerUnknown, Level: LevelInfo,
			Text:   "No study is waiting on " + AbbreviateNames(idle) + ", but the last request there failed.",
			Advice: "to check whether that is over, run orthanc-oauth test SERVER there",
		})
	}
	return append(notices, f.describeOffline()...)
}

func (f Fleet) describeOffline() []Notice {
	var names []string
	counts := f.countNames()
	for _, m := range f.Cluster.Offline {
		names = append(names, counts.uniqueName(m.Name, m.Address))
	}
	if len(names) == 0 {
		return nil
	}
	text := withVerb(names, "is", "are") + " offline."
	if since, err := time.Parse(time.RFC3339, f.Cluster.Offline[0].Since); err == nil && len(names) == 1 {
		text = names[0] + " has been offline since " + formatMinute(since) + "."
	}
	return []Notice{{
		Kind: NoticePeerOffline, Level: LevelWarning, Text: text,
		Advice: "unless that is intended, check the service and the gossip port (TCP and UDP)",
	}}
}

// describeUnknownPeers says about whose studies this instance knows nothing.
func (f Fleet) describeUnknownPeers() []Notice {
	n := Notice{Kind: NoticePeerUnknown, Level: LevelOK}
	names := f.namePeers(func(m MemberStatus) bool { return m.Flags == nil || !m.Flags.HasList })
	switch {
	case f.HasUnseenPeers:
		n.Text = "With Redis, this instance does not know the state of the others, so ask each of them too."
	case len(names) > 0:
		n.Text = withVerb(names, "does", "do") + " not report unsent studies to this instance, so ask there too."
	default:
		return nil
	}
	return []Notice{n}
}

// withVerb lists names, followed by the form of a verb that agrees with their number.
func withVerb(names []string, singular, plural string) string {
	if len(names) == 1 {
		return names[0] + " " + singular
	}
	return AbbreviateNames(names) + " " + plural
}
