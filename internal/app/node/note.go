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
	noteEvery = 5 * time.Second
	noteRest  = 15 * time.Second
)

// tell has the pages of the other members show how this one is, until ctx ends. Its note is
// whether images go out, then scheme and port of its own page, as in "yes https:8042".
func (s *gossipStorage) tell(ctx context.Context, sends func() admin.Sends) {
	for wait := time.Duration(0); taskgroup.Sleep(ctx, wait); {
		wait = noteEvery
		if s.Cluster.SetNote(strings.TrimSpace(string(sends()) + " " + s.page)) {
			wait = noteRest
		}
	}
}

// pageOf returns scheme and port at which other machines find this node's page, "" if they
// do not.
func pageOf(conf *config.Config) string {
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

// readNote returns whether a member's images go out, and the URL of its page, "" for what it
// does not say. It may be of another release, or lie: its page is at its own address.
func readNote(m cluster.MemberStatus) (sending admin.Sends, page string) {
	words := append(strings.Fields(m.Note), "", "")
	switch state := admin.Sends(words[0]); state {
	case admin.SendsAll, admin.SendsAtRisk, admin.SendsPartly, admin.SendsNothing, admin.SendsUnknown:
		sending = state
	}
	scheme, text, _ := strings.Cut(words[1], ":")
	port, err := strconv.ParseUint(text, 10, 16)
	at, wrong := netip.ParseAddrPort(m.Addr)
	if err == nil && wrong == nil && port != 0 && (scheme == "http" || scheme == "https") {
		u := url.URL{Scheme: scheme, Host: netip.AddrPortFrom(at.Addr(), uint16(port)).String(), Path: "/dicomweb-oauth/ui/"}
		page = u.String()
	}
	return sending, page
}
