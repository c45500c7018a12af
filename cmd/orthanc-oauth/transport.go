package main

import (
	"log/slog"
	"net"
	"net/http"
	"os"

	"orthanc-oauth/internal/netname"
)

// newInstanceTransport returns the transport by which commands reach an instance. It reads the
// proxy variables as an instance does, and warns on standard error if it falls back.
func newInstanceTransport() netname.FallbackTransport {
	selector := &netname.ProxySelector{
		History: new(netname.ProxyHistory), Dial: new(net.Dialer).DialContext, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
	return netname.FallbackTransport{Transport: &http.Transport{Proxy: selector.Proxy, DialContext: selector.DialContext, DisableKeepAlives: true}}
}
