package node

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/testkit/freeport"
)

// ambiguouslyProxied returns the settings of a server whose provider and archive run on this
// machine, and sets ALL_PROXY. Loopback addresses never use a proxy, so the URLs have the
// unspecified address, which also leads to this machine.
func ambiguouslyProxied(t *testing.T, proxy string) (w *testEnv, section map[string]any) {
	t.Helper()
	w = newTestEnv(t)
	provider := httptest.NewTLSServer(w.idp)
	t.Cleanup(provider.Close)
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy", "no_proxy"} {
		t.Setenv(name, "")
		t.Setenv(strings.ToUpper(name), "")
	}
	t.Setenv("ALL_PROXY", proxy)
	unspecified := strings.NewReplacer("127.0.0.1", "0.0.0.0").Replace
	return w, map[string]any{"CacheBackend": "memory", "AllowInsecure": true, "Servers": map[string]any{"pacs": map[string]any{
		"Url": unspecified(w.archiveURL), "TokenEndpoint": unspecified(provider.URL) + "/token", "TokenVerifySSL": false,
		"ClientId": clientID, "ClientSecret": oldSecret,
	}}}
}

// allProxyIsAmbiguous returns the start of the warning about ALL_PROXY.
func allProxyIsAmbiguous() string {
	if runtime.GOOS == "windows" {
		return "all_proxy is ambiguous" // Both spellings name one variable there.
	}
	return "ALL_PROXY is ambiguous"
}

func deadProxy(t *testing.T) string {
	t.Helper()
	port, err := freeport.Take()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("socks5://127.0.0.1:%d", port)
}

func TestProxyFallback_ReachesProviderAndArchive(t *testing.T) {
	w, section := ambiguouslyProxied(t, deadProxy(t))
	n, logs := startNode(t, section)
	if res := queryStudies(n); res.Code != http.StatusOK {
		t.Fatalf("%d: %s\n%s", res.Code, res.Body, logs)
	}
	w.wantRequests(t, 1)
	if got := strings.Count(logs.String(), "the first does not connect; trying the second"); got != 2 {
		t.Errorf("%d warnings, want one for the provider and one for the archive:\n%s", got, logs)
	}
}

func TestProxyFallback_TheDoctorFollowsItAndNamesTheVariable(t *testing.T) {
	_, section := ambiguouslyProxied(t, deadProxy(t))
	n, _ := startNode(t, section)
	s := n.currentState().servers[0]
	for _, found := range [][]doctor.Finding{s.checkProviderConnection(t.Context()).Findings, s.checkArchiveConnection(t.Context()).Findings} {
		if found[0].State != doctor.StateOK || strings.Contains(found[0].Observed, "proxy") {
			t.Errorf("want a direct connection: %+v", found)
		}
	}
	// The command "check" prints the same warnings.
	found := fmt.Sprint(n.checkConfiguration(t.Context()))
	if strings.Count(found, allProxyIsAmbiguous()) != 2 || !strings.Contains(found, "no_proxy") {
		t.Errorf("want a warning for the provider and one for the archive: %s", found)
	}
}

func TestProxyFallback_NoTokenIsRequestedAroundAProxyThatRefuses(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer proxy.Close()
	w, section := ambiguouslyProxied(t, proxy.URL)
	n, _ := startNode(t, section)
	if res := queryStudies(n); res.Code == http.StatusOK || !strings.Contains(res.Body.String(), allProxyIsAmbiguous()) {
		t.Errorf("want a failure that names the variable: %d: %s", res.Code, res.Body)
	}
	proxy.Close()
	s := n.currentState().servers[0]
	for _, found := range [][]doctor.Finding{s.checkProviderConnection(t.Context()).Findings, s.checkArchiveConnection(t.Context()).Findings} {
		if found[0].State != doctor.StateFailed || !strings.Contains(found[0].Fix, allProxyIsAmbiguous()) {
			t.Errorf("want a failure that names the variable: %+v", found)
		}
	}
	w.wantRequests(t, 0)
}

// A reset of Orthanc replaces the node within the same process.
func TestProxyFallback_ALaterNodeDoesNotBypassAProxyThatHasConnected(t *testing.T) {
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	w, section := ambiguouslyProxied(t, proxy.URL)
	history := new(netutil.ProxyHistory)
	for range 2 {
		n, err := New(Config{
			Config: parseSection(t, section), Log: slog.New(slog.DiscardHandler), ProxyHistory: history,
			Authorize: func(*http.Request) error { return nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		queryStudies(n)
		n.closeQuickly()
		proxy.Close()
	}
	w.wantRequests(t, 0)
}
