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

// Each note reaches every member of the fleet, so one follows another after a pause.
const (
	summaryPollInterval = 5 * time.Second
	summaryCooldown     = 15 * time.Second
)

// publishSummary has the pages of the other members show how this one is, until ctx ends. Its note is
// whether images go out, then scheme and port of its own page, as in "yes https:8042".
func (s *gossipBackend) publishSummary(ctx context.Context, transferState func() admin.Sends) {
	for wait := time.Duration(0); taskgroup.Sleep(ctx, wait); {
		wait = summaryPollInterval
		if s.Cluster.SetNote(strings.TrimSpace(string(transferState()) + " " + s.uiEndpoint)) {
			wait = summaryCooldown
		}
	}
}

// webUIEndpoint returns scheme and port at which other machines find this node's page, "" if they
// do not.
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

// parseMemberSummary returns whether a member's images go out, and the URL of its page, "" for what it
// does not say. It may be of another release, or lie: its page is at its own address.
func parseMemberSummary(m cluster.MemberStatus) (sending admin.Sends, uiURL string) {
	fields := append(strings.Fields(m.Note), "", "")
	switch state := admin.Sends(fields[0]); state {
	case admin.SendsAll, admin.SendsAtRisk, admin.SendsPartly, admin.SendsNothing, admin.SendsUnknown:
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
