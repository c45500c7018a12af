package provider

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestFetch_NamesNoProxyIfTheProxyOfAnHTTPProviderMayBeAtFault(t *testing.T) {
	for name, c := range map[string]struct {
		status    int // 0 hangs up
		body      string
		isAdvised bool
	}{
		"unknown host":           {http.StatusGatewayTimeout, htmlPage, true},
		"empty error":            {http.StatusBadGateway, "", true},
		"denied":                 {http.StatusForbidden, htmlPage, true},
		"block page":             {http.StatusOK, htmlPage, true},
		"hangs up":               {0, "", true},
		"the provider's refusal": {http.StatusUnauthorized, `{"error": "invalid_client"}`, false},
		"the provider's outage":  {http.StatusServiceUnavailable, `{"error": "temporarily_unavailable"}`, false},
		"no token":               {http.StatusOK, `{"token_type": "Bearer"}`, false},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if c.status == 0 {
					panic(http.ErrAbortHandler)
				}
				w.WriteHeader(c.status)
				io.WriteString(w, c.body)
			}))
			t.Cleanup(server.Close)
			proxy := &url.URL{Scheme: "http", Host: server.Listener.Addr().String(), User: url.UserPassword("user", "hunter2")}
			behind := mustFailFetch(t, newTestClient(t, Config{
				TokenEndpoint: "http://keycloak.invalid/token", AllowInsecure: true, AuthStyle: AuthPost, Transport: &http.Transport{Proxy: http.ProxyURL(proxy)},
			}))
			isAdvised := strings.Contains(behind.Hint, "no_proxy") && strings.Contains(behind.Hint, proxy.Host)
			if isAdvised != c.isAdvised || strings.Contains(behind.Hint, "hunter2") {
				t.Errorf("through the proxy: hint %q", behind.Hint)
			}
			direct := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: server.URL, AuthStyle: AuthPost, Transport: new(http.Transport)}))
			if strings.Contains(direct.Hint, "no_proxy") || direct.Code != behind.Code {
				t.Errorf("without the proxy: hint %q and code %s; with it, code %s", direct.Hint, direct.Code, behind.Code)
			}
		})
	}
}
