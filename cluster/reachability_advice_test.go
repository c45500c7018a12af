package cluster

import (
	"net/netip"
	"os"
	"strings"
	"testing"
)

func TestDescribeWrongAddr_NamesTheLikelyCauseFirst(t *testing.T) {
	own, advertised := netip.MustParseAddrPort("10.0.0.1:7946"), netip.MustParseAddrPort("10.0.0.2:7946")
	for name, c := range map[string]struct {
		seenFrom   netip.Addr
		err        error
		isFirewall bool
	}{
		"a closed port":             {advertised.Addr(), os.ErrDeadlineExceeded, true},
		"an unknown source":         {netip.Addr{}, os.ErrDeadlineExceeded, true},
		"address translation":       {netip.MustParseAddr("192.0.2.1"), os.ErrDeadlineExceeded, false},
		"another instance responds": {advertised.Addr(), errOtherInstance, false},
	} {
		state := reachState{member: Member{Addr: advertised}, seenFrom: c.seenFrom, err: c.err}
		text := state.describeWrongAddr(own, nil)
		before, _, found := strings.Cut(text, "Gossip.AdvertiseAddr")
		if !found || strings.Contains(before, "firewall") != c.isFirewall {
			t.Errorf("%s: %s", name, text)
		}
	}
}
