package main

import (
	"log/slog"
	"net"
	"net/http"
	"os"

	"orthanc-oauth/internal/life"
	"orthanc-oauth/internal/netname"
)

// newInstanceTransport returns the transport by which commands reach an instance. It reads the
// proxy variables as an instance does, and warns on standard error if it falls back.
func newInstanceTransport() netname.FallbackTransport {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	selector := &netname.ProxySelector{
		History: new(netname.ProxyHistory), Dial: new(net.Dialer).DialContext, Log: log, Go: life.New(log).Go,
	}
	return netname.FallbackTransport{Transport: &http.Transport{Proxy: selector.Proxy, DialContext: selector.DialContext, DisableKeepAlives: true}}
}
