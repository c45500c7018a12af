package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/doctor"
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

func TestAmbiguousProxy_IsNotBypassedAndEachFailureNamesTheVariable(t *testing.T) {
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer refusing.Close()
	for name, proxy := range map[string]string{"down": deadProxy(t), "refusing": refusing.URL, "invalid": "socks://127.0.0.1:9"} {
		t.Run(name, func(t *testing.T) {
			w, section := ambiguouslyProxied(t, proxy)
			n, _ := startNode(t, section)
			if res := queryStudies(n); res.Code == http.StatusOK || !strings.Contains(res.Body.String(), allProxyIsAmbiguous()) {
				t.Errorf("want a failure that names the variable: %d: %s", res.Code, res.Body)
			}
			w.wantRequests(t, 0)
		})
	}
}

func TestAmbiguousProxy_TheDoctorNamesTheVariable(t *testing.T) {
	_, section := ambiguouslyProxied(t, deadProxy(t))
	n, _ := startNode(t, section)
	s := n.currentState().servers[0]
	for _, found := range [][]doctor.Finding{s.checkProviderConnection(t.Context()).Findings, s.checkArchiveConnection(t.Context()).Findings} {
		if found[0].State != doctor.StateFailed || !strings.Contains(found[0].Fix, allProxyIsAmbiguous()) {
			t.Errorf("want a failure that names the variable: %+v", found)
		}
	}
	// The command "check" prints the same warnings.
	found := fmt.Sprint(n.checkConfiguration(t.Context()))
	if strings.Count(found, allProxyIsAmbiguous()) != 2 || !strings.Contains(found, "no_proxy") {
		t.Errorf("want a warning for the provider and one for the archive: %s", found)
	}
}

func TestAmbiguousProxy_TheAdvisedVariableRestoresTheDirectRoute(t *testing.T) {
	w, section := ambiguouslyProxied(t, deadProxy(t))
	t.Setenv("no_proxy", "0.0.0.0")
	n, logs := startNode(t, section)
	if res := queryStudies(n); res.Code != http.StatusOK {
		t.Fatalf("%d: %s\n%s", res.Code, res.Body, logs)
	}
	w.wantRequests(t, 1)
	if found := fmt.Sprint(n.checkConfiguration(t.Context())); strings.Contains(found, allProxyIsAmbiguous()) {
		t.Errorf("the warning remains: %s", found)
	}
}
