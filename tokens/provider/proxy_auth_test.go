package provider

import (
	"net/http"
	"strings"
	"testing"
)

func TestFetch_NamesTheProxysUnsupportedAuthentication(t *testing.T) {
	const unsupported = "requires Negotiate or NTLM authentication"
	for name, c := range map[string]struct{ header, hint string }{
		"Windows only":      {"Negotiate, NTLM", unsupported},
		"Windows and Basic": {`NTLM, Basic realm="proxy"`, "user name and password in HttpProxy"},
	} {
		t.Run(name, func(t *testing.T) {
			tunnel := refusedByProxy("407 No\r\nProxy-Authenticate: "+c.header)(t).newClient(t, AuthBasic)
			// A proxy that inspects TLS can accept the tunnel and then respond to the request itself.
			inspecting := newTestClient(t, Config{
				TokenEndpoint: "https://idp.example", AuthStyle: AuthPost,
				Transport: fixedResponder(http.StatusProxyAuthRequired, http.Header{"Proxy-Authenticate": {c.header}, "Content-Type": {htmlType}}, htmlPage),
			})
			for _, e := range []*Error{mustFailFetch(t, tunnel), mustFailFetch(t, inspecting)} {
				if !strings.Contains(e.Hint, c.hint) {
					t.Errorf("%v: hint %q, want %q", e, e.Hint, c.hint)
				}
			}
		})
	}
}
