package redis

import (
	"context"
	"net"
	"net/http/httptrace"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/util/stall"
)

// A node that gives up on Redis too early requests a token that the fleet already has.
func TestDial_ASlowAddressGetsAllTheTimeOnlyIfItIsTheLast(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	for _, count := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{ConnectStart: func(string, string) {
				if attempts++; attempts == 1 {
					time.Sleep(defaultTimeout * 3 / 4)
				}
			}})
			ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
			defer cancel()
			addrs := slices.Repeat([]netip.AddrPort{netip.MustParseAddrPort(listener.Addr().String())}, count)
			conn, err := dialFirstReachable(ctx, new(stall.Meter), "tcp", port, addrs)
			if err != nil {
				t.Fatalf("%d addresses: %v", count, err)
			}
			defer conn.Close()
			if attempts != count {
				t.Errorf("%d of %d addresses were tried", attempts, count)
			}
		})
	}
}
