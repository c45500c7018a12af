//go:build chaos

package foreign

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/cloudtest"
	"orthanc-oauth/internal/testkit/testenv"
)

// This test lets azidentity and x/oauth2/google obtain tokens from the fake cloud services that the
// product is tested with. If the vendors' libraries accept them, the fakes have the real format.
func TestIdentity_VendorLibrariesAcceptTheScriptedClouds(t *testing.T) {
	if os.Getenv(foreignVar) == "" {
		testenv.SkipOrFail(t, "%s is not set: make chaos SUITE=foreign sets it", foreignVar)
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	const account, resource = "orthanc@hospital.iam.gserviceaccount.com", "/subscriptions/1/identities/orthanc"
	cloud := &cloudtest.Cloud{
		Assigned: []string{"c1", "o1", resource}, IdentityHeader: secret,
		Accounts:     map[string]cloudtest.Account{account: {KeyID: "k1", Key: &key.PublicKey}},
		RefreshToken: secret, Subject: secret,
	}
	srv := httptest.NewServer(cloud)
	defer srv.Close()
	subject := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(subject, []byte(secret), 0o600))

	arc := &cloudtest.Cloud{ArcFile: "/var/opt/azcmagent/tokens/1.key", ArcKey: secret, Assigned: []string{"c1", resource}}
	agent := httptest.NewServer(arc)
	defer agent.Close()
	inApp := []string{"IDENTITY_ENDPOINT=http://169.254.130.2:8081/msi/token", "IDENTITY_HEADER=" + secret}
	onArc := []string{"IMDS_ENDPOINT=x", "IDENTITY_ENDPOINT=" + agent.URL + "/metadata/identity/oauth2/token"}
	host := srv.Listener.Addr().String()
	for _, c := range []struct {
		name, who string
		env       []string
		settings  map[string]any
	}{
		{"azure VM", "system", nil, nil},
		{"azure VM by client id", "c1", nil, map[string]any{"ClientID": "c1"}},
		{"azure VM by object id", "o1", nil, map[string]any{"ObjectID": "o1"}},
		{"azure VM by resource id", resource, nil, map[string]any{"ResourceID": resource}},
		{"azure app", "system", inApp, nil},
		{"azure app by client id", "c1", inApp, map[string]any{"ClientID": "c1"}},
		{"azure app by object id", "o1", inApp, map[string]any{"ObjectID": "o1"}},
		{"azure app by resource id", resource, inApp, map[string]any{"ResourceID": resource}},
		{"azure Arc", "system", onArc, map[string]any{"Cloud": agent.Listener.Addr().String()}},
		{"azure Arc by client id", "c1", onArc, map[string]any{"Cloud": agent.Listener.Addr().String(), "ClientID": "c1"}},
		{"azure Arc by resource id", resource, onArc, map[string]any{"Cloud": agent.Listener.Addr().String(), "ResourceID": resource}},
		{"google VM", "default", []string{"GCE_METADATA_HOST=" + host}, nil},
		{"google service account", account, nil, map[string]any{"Credentials": toJSON(t, map[string]any{
			"type": "service_account", "client_email": account, "private_key_id": "k1", "token_uri": srv.URL + "/token",
			"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
		})}},
		{"google user", "user", nil, map[string]any{"Credentials": toJSON(t, map[string]any{
			"type": "authorized_user", "client_id": "id", "client_secret": secret, "refresh_token": secret,
		})}},
		{"google impersonated", account, nil, map[string]any{"Credentials": toJSON(t, map[string]any{
			"type": "impersonated_service_account", "delegates": []string{},
			"source_credentials":                map[string]string{"type": "authorized_user", "client_id": "id", "client_secret": secret, "refresh_token": secret},
			"service_account_impersonation_url": srv.URL + "/v1/projects/-/serviceAccounts/" + account + ":generateAccessToken",
		})}},
		{"google pool", account, nil, map[string]any{"Credentials": toJSON(t, map[string]any{
			"type": "external_account", "audience": "//iam.googleapis.com/projects/1/x", "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
			"token_url": srv.URL + "/v1/token", "credential_source": map[string]string{"file": subject},
			"service_account_impersonation_url": srv.URL + "/v1/projects/-/serviceAccounts/" + account + ":generateAccessToken",
		})}},
	} {
		t.Run(c.name, func(t *testing.T) {
			settings := map[string]any{"Cloud": host, "Scope": "https://dicom.healthcareapis.azure.com/.default"}
			maps.Copy(settings, c.settings)
			kind, _, _ := strings.Cut(c.name, " ")
			cmd := exec.CommandContext(t.Context(), filepath.Join(os.Getenv(foreignVar), "identity"), kind)
			if strings.HasPrefix(c.name, "azure Arc") { // the library reads a fixed system folder, so give it a private mount
				cmd = exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-ec",
					`mount -t tmpfs none /var/opt; mkdir -p "${1%/*}"; printf %s "$2" >"$1"; exec "$0" azure`, cmd.Path, arc.ArcFile, arc.ArcKey)
			}
			cmd.Env = append(c.env, "FOREIGN="+toJSON(t, settings))
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			token, err := cmd.Output()
			if err != nil || !strings.HasSuffix(string(token), "-of-"+c.who) {
				t.Errorf("%q, %v, want one of %s\n%s", token, err, c.who, stderr.String())
			}
		})
	}
}

func toJSON(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	must(t, err)
	return string(b)
}
