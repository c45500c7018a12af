package main

import (
	"net"
	"testing"
)

func TestCountAcceptedConnections_CountsThemUntilTheServerClosesThem(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	expect := func(when string, want int) {
		t.Helper()
		if got := countAcceptedConnections(listener.Addr().(*net.TCPAddr).Port); got != want {
			t.Errorf("%s: counted %d connections, want %d", when, got, want)
		}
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
