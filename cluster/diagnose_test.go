package cluster

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// udpOutageNetwork drops the packets that its node sends before a time. TCP still works.
type udpOutageNetwork struct {
	Network
	until time.Time
}

func (n udpOutageNetwork) ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	conn, err := n.Network.ListenPacket(ctx, addr)
	return udpOutageConn{conn, n.until}, err
}

type udpOutageConn struct {
	net.PacketConn
	until time.Time
}

func (c udpOutageConn) WriteTo(packet []byte, to net.Addr) (int, error) {
	if time.Now().Before(c.until) {
		return len(packet), nil
	}
	return c.PacketConn.WriteTo(packet, to)
}

func TestExamine_ReportsUDPOnlyIfItStaysBlocked(t *testing.T) {
	for outage, wantBlocked := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			fleet := newTestFleet(t)
			nodes := fleet.startNodes(2, func(cfg *Config) { cfg.Network = udpOutageNetwork{cfg.Network, time.Now().Add(outage)} })
			defer fleet.closeAll()
			probes, err := nodes[0].Examine(t.Context(), []string{nodes[1].Addr().String()})
			if err != nil {
				t.Fatal(err)
			}
			probe := probes[0]
			if isBlocked := probe.Packets != nil; probe.Err != nil || isBlocked != wantBlocked {
				t.Errorf("packets are lost for %v; the error of TCP is %v, and that of UDP %v", outage, probe.Err, probe.Packets)
			}
		})
	}
}
