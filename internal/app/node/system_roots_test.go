package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
)

// A hospital installs its new CA on the host, and the provider and the archive switch to that CA.
func TestNode_AppliesUpdatedSystemRoots(t *testing.T) {
	for name, variable := range map[string]string{"bundle": "SSL_CERT_FILE", "folder": "SSL_CERT_DIR"} {
		t.Run(name, func(t *testing.T) {
			folder := t.TempDir()
			file := filepath.Join(folder, "ca.pem")
			t.Setenv("SSL_CERT_FILE", filepath.Join(folder, "none"))
			t.Setenv("SSL_CERT_DIR", filepath.Join(folder, "none"))
			t.Setenv(variable, map[string]string{"SSL_CERT_FILE": file, "SSL_CERT_DIR": folder}[variable])
			old, err := idptest.NewCA()
			if err != nil {
				t.Fatal(err)
			}
			writeFile(t, file, string(old.PEM()))

			renewed, err := idptest.NewCA()
			if err != nil {
				t.Fatal(err)
			}
			tls, err := renewed.Server("127.0.0.1")
			if err != nil {
				t.Fatal(err)
			}
			w := newTestEnv(t)
			secure := func(h http.Handler) string {
				s, err := idptest.Listen(h, idptest.ServerOptions{TLS: tls})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(s.Close)
				return s.URL
			}
			w.tokenURL = secure(w.idp) + "/token"
			w.archiveURL = secure(idptest.NewGate(idptest.GateConfig{State: w.idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})}))
			n, logs := startNode(t, w.configSection(secretFile(t, oldSecret), nil))
			if rec := queryStudies(n); rec.Code != http.StatusBadGateway || !strings.Contains(rec.Body.String(), "NET-003") {
				t.Fatalf("with the old CA: status %d: %s", rec.Code, rec.Body)
			}

			writeFile(t, file, "") // an update may leave the file empty for a moment
			pollSecretsNow(t, n)
			writeFile(t, file, string(old.PEM())+string(renewed.PEM()))
			pollSecretsNow(t, n)
			eventually(t, func() error { // the next token request waits for the backoff
				if rec := queryStudies(n); rec.Code != http.StatusOK {
					return fmt.Errorf("with the new one: status %d: %s", rec.Code, rec.Body)
				}
				return nil
			})
			if count := strings.Count(logs.String(), "CA certificates of the system"); count != 1 {
				t.Errorf("said %d times:\n%s", count, logs)
			}
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
			pollSecretsNow(t, n)
			if rec := queryStudies(n); rec.Code != http.StatusOK {
				t.Errorf("with the file gone: status %d: %s", rec.Code, rec.Body)
			}
			w.wantRequests(t, 1) // a renewed CA is no reason for a new token
		})
	}
}
