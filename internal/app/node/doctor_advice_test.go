package node

import (
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/cluster"
)

func TestPeerFinding_NamesBindAddr(t *testing.T) {
	for _, c := range []struct{ bind, peer, want string }{
		{"127.0.0.1", "10.0.0.2:7946", "remove Gossip.BindAddr"},
		{"::1", "[fd00::2]:7946", "remove Gossip.BindAddr"},
		{"127.0.0.1", "127.0.0.1:7947", "start the instance"},
		{"0.0.0.0", "10.0.0.2:7946", "its Gossip.BindAddr"},
	} {
		probe := &cluster.Look{Addr: netip.MustParseAddrPort(c.peer), Err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}
		if f := explainLoopbackBind(peerFinding(probe, true), probe, c.bind); !strings.Contains(f.Fix, c.want) {
			t.Errorf("%+v: got %q", c, f.Fix)
		}
	}
}
