package node

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
)

// The HTTP proxy stands in for the host name, which the test cannot resolve.
func TestAllowInsecure_GetsATokenOverPlainHTTPAndStaysHealthy(t *testing.T) {
	t.Parallel()
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"issuer":"http://keycloak:8080/realm","token_endpoint":"http://keycloak:8080/realm/token"}`)
		} else if r.URL.String() == "http://keycloak:8080/realm/token" {
			fmt.Fprint(w, `{"access_token":"token","token_type":"Bearer","expires_in":3600}`)
		}
	}))
	defer idp.Close()
	for _, endpoint := range []string{`"TokenEndpoint": "http://keycloak:8080/realm/token"`, `"Issuer": "http://keycloak:8080/realm"`} {
		conf, err := config.Parse(fmt.Appendf(nil, `{"HttpProxy": %q, "DicomWeb": {"OAuth": {"AllowInsecure": true, "Servers": {"pacs": {
			"Url": "https://archive.test/", "ClientId": "orthanc", "ClientSecret": "0123456789-0123456789", %s}}}}}`, idp.URL, endpoint), config.Options{})
		if err != nil {
			t.Fatal(err)
		}
		err = WithStandalone(conf, slog.New(slog.DiscardHandler), func(n *Node) error {
			_, err := n.tokens.Sources()[0].Token(t.Context())
			if status := n.status(t.Context()); status.Status != diagnosis.Healthy {
				t.Errorf("%s: the status is %s: %v", endpoint, status.Status, status.Reasons)
			}
			return err
		})
		if err != nil {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
}
