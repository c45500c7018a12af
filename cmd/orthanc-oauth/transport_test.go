package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/testenv"
)

// The instance's address is not loopback, so the proxy variables apply to it. Nothing listens at
// that address, so the direct connection fails.
func TestInstanceClient_IgnoresUppercaseHTTPProxyAndNamesTheVariableToSet(t *testing.T) {
	testenv.SkipOnWindows(t, "HTTP_PROXY and http_proxy are the same variable on Windows")
	proxy := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"data": {"status": "behind-the-proxy"}}`)
	})
	port, err := freeport.Take()
	if err != nil {
		t.Fatal(err)
	}
	cmd := programCommand(t, "status", "--json", fmt.Sprintf("http://0.0.0.0:%d", port))
	cmd.Env = append(cmd.Env, "HTTP_PROXY="+proxy, "http_proxy=", "all_proxy=", "ALL_PROXY=", "no_proxy=", "NO_PROXY=")
	out, _ := cmd.CombinedOutput()
	if strings.Contains(string(out), "behind-the-proxy") || !strings.Contains(string(out), "set http_proxy") {
		t.Errorf("want no answer from behind the proxy, and an error that names http_proxy:\n%s", out)
	}
}
