package apiclient

import (
	"net/http"

	"orthanc-oauth/internal/netx/netutil"
)

// newInstanceTransport returns the transport by which commands reach an instance. It interprets the
// proxy environment variables as an instance does. WithAddressHints names an ambiguous one.
func newInstanceTransport() *http.Transport {
	return &http.Transport{Proxy: netutil.ProxyFunc(""), DisableKeepAlives: true}
}
