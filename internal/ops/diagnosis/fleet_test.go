package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

// asPeer returns what the other instances learn about a site.
func (s *site) asPeer(name string) MemberStatus {
	assessment := s.assess()
	return MemberStatus{Name: name, Address: "10.0.0.2:7946", Sending: SummarizeSending(assessment.Servers).State, Flags: new(assessment.Flags())}
}

func withPeers(peers ...MemberStatus) func(*site) {
	return func(s *site) {
		self := MemberStatus{Name: "south", Self: true, Sending: SendingStopped}
		s.fleet.Cluster = ClusterStatus{Enabled: true, Members: append([]MemberStatus{self}, peers...)}
	}
}

func withOffline(offline ...OfflineMember) func(*site) {
	return func(s *site) { s.fleet.Cluster = ClusterStatus{Enabled: true, Offline: offline} }
}

func withMissing(hasJoined bool, missing ...MissingPeer) func(*site) {
	return func(s *site) { s.fleet.Cluster = ClusterStatus{Enabled: true, Joined: hasJoined, Missing: missing} }
}

func textsOf(notices []Notice) string {
	var texts []string
	for _, n := range notices {
		texts = append(texts, n.Text)
	}
	return strings.Join(texts, " ")
}

func TestAssess_NamesThePeersThatNeedAttention(t *testing.T) {
	north := func(changes ...func(*site)) func(*site) { return withPeers(newSite(changes...).asPeer("north")) }
	down := newSite(withArchiveDown, listed(11, 5))
	const unknown = "north does not report unsent studies to this instance, so ask there too."
	const tooOld = "north is too old to work with this instance, and may not report all problems. Upgrade every instance to " + PreviousRelease + " or newer."
	for name, c := range map[string]struct {
		fleet func(*site)
		want  string
	}{
		"healthy":              {north(), ""},
		"catching up":          {north(listed(12, 5)), ""},
		"overdue":              {north(listed(12, 20)), "north needs attention: studies are waiting."},
		"stuck":                {north(withStuckStudy), "north needs attention: studies are waiting."},
		"held":                 {north(withRefusedStudy), "north needs attention: studies are held."},
		"lost":                 {north(func(s *site) { s.unsent.Lost = studiesSince(1, 0) }), "north needs attention: studies are lost."},
		"no token":             {north(withoutToken), "north needs attention: cannot send."},
		"fault":                {north(func(s *site) { s.backlog.summary.Fault = new(resend.Fault) }), "north needs attention: forwarding or resending has a problem."},
		"outage":               {withPeers(down.asPeer("north"), down.asPeer("east")), "east, north need attention: cannot send, studies are waiting."},
		"same name":            {withPeers(down.asPeer("south")), "south (10.0.0.2:7946) needs attention: cannot send, studies are waiting."},
		"past outage":          {north(withArchiveDown), "No study is waiting on north, but the last request there failed."},
		"the proxy's list":     {north(withOldPlugin), ""},
		"no list":              {withPeers(MemberStatus{Name: "north", Version: PreviousRelease, Flags: new(MemberFlags)}), unknown},
		"older":                {withPeers(MemberStatus{Name: "north", Version: "1.3.0", Sending: SendingStopped}), "north needs attention: cannot send. " + tooOld},
		"1.4.0":                {withPeers(MemberStatus{Name: "north", Version: "1.4.0", Sending: SendingOK}), tooOld},
		"Go program":           {withPeers(MemberStatus{Name: "north"}), ""},
		"its own version":      {withPeers(MemberStatus{Name: "north", Version: "0.3.1"}), "north reports no state, which is normal for a Go program or just after a start."},
		"starting":             {withPeers(MemberStatus{Name: "north", Version: PreviousRelease, Sending: SendingUnknown}), unknown},
		"offline with studies": {withOffline(OfflineMember{Name: "north", Flags: down.asPeer("").Flags}), "north is offline. Studies were waiting there."},
		"two offline": {
			withOffline(OfflineMember{Name: "east", Flags: new(MemberFlags)}, OfflineMember{Name: "north", Flags: &MemberFlags{Held: true}}),
			"east, north are offline. north had unsent studies.",
		},
		"missing": {
			withMissing(true, MissingPeer{Peer: "10.0.0.3", Address: "10.0.0.3:7946"}, MissingPeer{Peer: "fleet", Address: "10.0.0.4:7946"}, MissingPeer{Peer: "west"}),
			"No response from 10.0.0.3:7946, fleet (10.0.0.4:7946), west in Gossip.Peers.",
		},
		"missing, with a cause":     {withMissing(true, MissingPeer{Peer: "west", Cause: "it is excluded", Advice: "include it"}), "No response from west in Gossip.Peers. It is excluded."},
		"missing, and never joined": {withMissing(false, MissingPeer{Peer: "west"}), ""},
		"Redis":                     {func(s *site) { s.fleet.HasUnseenPeers = true }, "With Redis, this instance does not know the state of the others, so ask any that you have not listed."},
		"offline, same name": {func(s *site) {
			withPeers()(s)
			s.fleet.Cluster.Offline = []OfflineMember{{Name: "south", Address: "10.0.0.1:7947"}}
		}, "south (10.0.0.1:7947) is offline."},
		"offline": {func(s *site) {
			s.fleet.Cluster = ClusterStatus{Enabled: true, Offline: []OfflineMember{{Name: "north", Since: time.Unix(0, 0).Format(time.RFC3339)}}}
		}, "north has been offline since 1970-01-01 00:00 UTC."},
	} {
		assessment := newSite(c.fleet).assess()
		all := render(assessment.Notices)
		if strings.Contains(all, "!") || !strings.Contains(all, "No study is waiting for pacs on this instance") {
			t.Errorf("%s: %s", name, all)
		}
		wantEqual(t, name+": the own flags", assessment.Flags(), newSite().assess().Flags())
		wantEqual(t, name, textsOf(slices.DeleteFunc(assessment.Notices, func(n Notice) bool { return !n.IsAboutPeers() })), c.want)
	}
}

func TestAssess_CallsEveryVersionBeforeThePreviousReleaseTooOld(t *testing.T) {
	previous, _ := parseVersion(PreviousRelease)
	versions := map[string]bool{
		"1.5.0": true, "1.8.10": true, "1.9.3": true, "1.9.3+site": true,
		PreviousRelease: false, PreviousRelease + "+site": false,
		"dev": false, "1b3411c9": false, "1078049": false, "": false,
		// Some of these precede the previous release if they are compared as text.
		fmt.Sprintf("%d.%d.100", previous[0], previous[1]): false, fmt.Sprintf("%d.100.0", previous[0]): false, "10.0.0": false,
	}
	for version, want := range versions {
		peer := newSite().asPeer("north")
		peer.Version = version
		notices := newSite(withPeers(peer)).assess().Notices
		wantEqual(t, version, slices.ContainsFunc(notices, func(n Notice) bool { return n.IsAboutOldPeers }), want)
	}
}

func TestCompareForwarding_NotesOnlyKnownDifferences(t *testing.T) {
	compare := func(peer MemberStatus, changes ...func(*site)) string {
		return textsOf(newSite(append(changes, withPeers(peer))...).assess().CompareForwarding())
	}
	on := newSite().asPeer("north")
	off := newSite(withManualResending).asPeer("north")
	partly := MemberStatus{Name: "north", Flags: &MemberFlags{HasList: true, Forwards: true}}
	wantEqual(t, "off here", compare(on, withManualResending), "north has Forward, but this instance does not forward to pacs.")
	wantEqual(t, "off there", compare(off), "This instance forwards, but north has a server without Forward.")
	wantEqual(t, "partly off there", compare(partly), compare(off))
	wantEqual(t, "both on", compare(on), "")
	wantEqual(t, "both off", compare(off, withManualResending), "")
	wantEqual(t, "an older peer", compare(MemberStatus{Name: "north"}), "")
	wantEqual(t, "unable to forward", compare(on, asSidecar), "")
	wantEqual(t, "off on Debian 12", compare(on, withOldPlugin), compare(on, withManualResending))
}
