package tokens

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/tokens/provider"
)

// A firewall drops the packets to port 1080, so each caller gives up before the connection attempt fails.
func TestSlowConnection_NamesAnAmbiguousProxyVariable(t *testing.T) {
	t.Setenv("https_proxy", "proxy.invalid")
	synctest.Test(t, func(t *testing.T) {
		transport := &http.Transport{
			Proxy: netutil.ProxyFunc(""),
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			},
		}
		manager, err := Open(Config{Backend: backend.NewMemory(nil)}, Server{Name: "archive", URL: "https://archive.invalid", Client: provider.Config{
			TokenEndpoint: "https://login.invalid/token", ClientID: "radiology", ClientSecret: provider.NewSecret("secret"), Transport: transport,
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer manager.Close(t.Context())
		source, _ := manager.Source("archive")
		for call := range 10 {
			_, err := source.Token(t.Context())
			if failure, ok := errors.AsType[*Error](err); !ok || !strings.Contains(failure.Hint, "add the proxy's port to https_proxy") {
				t.Errorf("call %d: %#v", call, err)
			}
			time.Sleep(time.Second)
		}
	})
}
