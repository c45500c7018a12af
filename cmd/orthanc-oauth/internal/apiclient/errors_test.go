package apiclient

import (
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestAddressHints_SuggestAPortOnlyIfTheHostExists(t *testing.T) {
	for cause, want := range map[error]bool{io.EOF: true, &net.DNSError{Name: "archive", IsNotFound: true}: false} {
		err := WithAddressHints("http://archive", new(Client).explainTransportError(cause))
		if strings.Contains(err.Error(), "archive:8042") != want {
			t.Errorf("%v; want a suggested port: %t", err, want)
		}
	}
}

// Unless RemoteAccessAllowed is set, Orthanc rejects even correct credentials from other machines.
func TestInstanceClient_MentionsRemoteAccessOnlyForRemoteHosts(t *testing.T) {
	t.Parallel()
	for host, names := range map[string]bool{"127.0.0.1": false, "localhost": false, "orthanc-1": true, "10.0.0.1": true} {
		c := &Client{authFailureText: "refused"}
		if got := c.newAuthError(&http.Request{URL: &url.URL{Host: host}}, http.StatusUnauthorized).Error(); strings.Contains(got, "RemoteAccessAllowed") != names || !strings.HasPrefix(got, "refused") {
			t.Errorf("%s: %s", host, got)
		}
	}
}
