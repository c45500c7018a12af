package main

import (
	"fmt"
	"net"
	"testing"
	"time"
)

func TestCountAcceptedConnections_CountsThemUntilTheServerClosesThem(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	expect := func(when string, want int) {
		t.Helper()
		port := listener.Addr().(*net.TCPAddr).Port
		if got := countAcceptedConnections(port, time.Hour); got != (connectionCount{total: want}) {
			t.Errorf("%s: counted %+v, want %d connections that are not stalled", when, got, want)
		}
		eventually(t, func() error {
			if got := countAcceptedConnections(port, 20*time.Millisecond); got.stalled != want {
				return fmt.Errorf("%s: counted %+v, want %d stalled connections", when, got, want)
			}
			return nil
		})
	}
	expect("while only listening", 0)
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	expect("with a client", 1)
	client.(*net.TCPConn).SetLinger(0)
	client.Close()
	expect("after the client has reset the connection", 1)
	accepted.Close()
	expect("after the server has closed it", 0)
}
