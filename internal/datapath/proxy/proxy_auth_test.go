package proxy

import (
	"net/http"
	"strings"
	"testing"
)

// For an archive without TLS there is no CONNECT, so the proxy responds to the request itself.
func TestForward_NamesTheProxysUnsupportedAuthentication(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Proxy-Authenticate", "NTLM")
		w.WriteHeader(http.StatusProxyAuthRequired)
	})
	if _, body := r.get("/pacs/studies"); !strings.Contains(body, "requires NTLM authentication") || strings.Contains(body, "password") {
		t.Errorf("got %s", body)
	}
}
