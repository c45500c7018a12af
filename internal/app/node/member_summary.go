package node

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

// A member's summary is checked every summaryPollInterval. Every change is gossiped to the whole
// fleet, so the next check after a change waits for the longer summaryCooldown.
const (
	summaryPollInterval = 5 * time.Second
	summaryCooldown     = 15 * time.Second
	// startingPollInterval applies instead while the member is deriving its keys, which takes
	// 0.13 s for each client.
	startingPollInterval = 250 * time.Millisecond
)

// startingMark ends the note of a member that cannot share all its tokens yet. Older releases
// ignore it.
const startingMark = " starting"

// memberSummary is what a member tells the fleet about itself.
type memberSummary struct {
	sending  admin.SendingState
	starting bool // some keys are still being derived
}

func (n *Node) memberSummary(ctx context.Context) memberSummary {
	return memberSummary{
		sending:  n.transferStatus(n.assessAtOnce(ctx).Servers).State,
		starting: n.hasPendingKeys(),
	}
}

// isStarting reports whether a member of this version is still deriving its keys, or has not
// published its first summary yet.
func isStarting(m cluster.Member) bool {
	return m.Meta.Note == "" || strings.HasSuffix(m.Meta.Note, startingMark)
}

// publishSummary keeps this member's cluster note up to date until ctx is done, so that the web UI
// of other members can show it. The note holds the transfer state and the scheme and port of this
// member's web UI, as in "yes https:8042".
func (b *gossipBackend) publishSummary(ctx context.Context, summarize func() memberSummary) {
	for wait := time.Duration(0); taskgroup.Sleep(ctx, wait); {
		summary := summarize()
		switch note := strings.TrimSpace(string(summary.sending) + " " + b.uiEndpoint); {
		case summary.starting:
			b.Cluster.SetNote(note + startingMark)
			wait = startingPollInterval
		case b.Cluster.SetNote(note):
			wait = summaryCooldown
		default:
			wait = summaryPollInterval
		}
	}
}

// webUIEndpoint returns the "scheme:port" at which other machines can reach this node's web UI, or
// "" if they cannot.
func webUIEndpoint(conf *config.Config) string {
	host, port, err := net.SplitHostPort(conf.Sidecar.AdminListen)
	switch {
	case err != nil:
		return conf.Orthanc.Page
	case netutil.IsLoopback(host):
		return ""
	case conf.Sidecar.ListenTLS.IsSet():
		return "https:" + port
	}
	return "http:" + port
}

// parseMemberSummary returns a member's transfer state and the URL of its web UI. Either is "" if
// missing or invalid. The member may run another release or be malicious, so the URL always uses
// the member's own address.
func parseMemberSummary(m cluster.MemberStatus) (sending admin.SendingState, uiURL string) {
	fields := append(strings.Fields(m.Note), "", "")
	switch state := admin.SendingState(fields[0]); state {
	case admin.SendingOK, admin.SendingAtRisk, admin.SendingPartial, admin.SendingStopped, admin.SendingUnknown:
		sending = state
	}
	scheme, portText, _ := strings.Cut(fields[1], ":")
	port, err := strconv.ParseUint(portText, 10, 16)
	addr, addrErr := netip.ParseAddrPort(m.Addr)
	if err == nil && addrErr == nil && port != 0 && (scheme == "http" || scheme == "https") {
		u := url.URL{Scheme: scheme, Host: netip.AddrPortFrom(addr.Addr(), uint16(port)).String(), Path: "/dicomweb-oauth/ui/"}
		uiURL = u.String()
	}
	return sending, uiURL
}
