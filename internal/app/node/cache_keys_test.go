package node

import (
	"fmt"
	"log/slog"
	"maps"
	"testing"
)

// The keys were recorded with 1.12.0. If one changes, a fleet with both versions requests two tokens
// for that kind of credential, and a delete misses one of them.
func TestCacheKeys_AreThoseOfThePreviousRelease(t *testing.T) {
	// The addresses are part of some keys, so they are fixed. The node is never started, and calls none.
	const idp = "https://127.0.0.1:1"
	t.Setenv("IDENTITY_ENDPOINT", "http://127.0.0.1:1/msi/token")
	t.Setenv("IDENTITY_HEADER", "canary")
	t.Setenv("GCE_METADATA_HOST", "127.0.0.1:1")
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1")
	const role = "arn:aws:iam::123456789012:role/orthanc"
	_, privateKeys := signingClient(t, 1)
	workload := secretFile(t, "a.b.c")
	user := secretFile(t, `{"client_id": "x", "client_secret": "y", "refresh_token": "z"}`)
	pool := secretFile(t, fmt.Sprintf(`{"type": "external_account", "audience": "//iam.googleapis.com/projects/1/x", "subject_token_type": "jwt",
		"token_url": %q, "credential_source": {"file": %q}}`, idp, "/run/secrets/workload"))
	type settings = map[string]any
	for kind, tt := range map[string]struct {
		server settings
		key    string
	}{
		"client secret":          {settings{"TokenEndpoint": idp, "ClientId": "orthanc", "ClientSecret": "a client secret for this test"}, "53442254"},
		"discovered endpoint":    {settings{"Issuer": idp, "ClientId": "orthanc", "ClientSecret": "another client secret for this test"}, "d47bf0a6"},
		"private key":            {settings{"TokenEndpoint": idp, "ClientId": "orthanc", "PrivateKeyFile": privateKeys[0]}, "9356ce9e"},
		"assertion file":         {settings{"TokenEndpoint": idp, "ClientId": "workload", "AssertionFile": workload}, "5798a68c"},
		"Azure identity":         {settings{"ProviderType": "azuremanagedidentity", "ManagedIdentity": settings{"ClientId": "11-22"}}, "6027d600"},
		"Google account file":    {settings{"ProviderType": "google", "ServiceAccountFile": googleAccountFile(t)}, "54741aaf"},
		"Google user":            {settings{"ProviderType": "google", "AuthorizedUserFile": user}, "6ae5600c"},
		"Google pool":            {settings{"ProviderType": "google", "ExternalAccountFile": pool}, "fac4f01b"},
		"Google machine account": {settings{"ProviderType": "google", "ServiceAccount": "pacs@hospital.example"}, "a39a9e93"},
		"AWS access key":         {settings{"ProviderType": "aws", "Region": "eu-central-1", "AccessKeyId": "AKIAX", "SecretAccessKey": "wJalrXUtnFEMI/K7MDENG"}, "088cd218"},
		"AWS machine role":       {settings{"ProviderType": "aws", "Region": "eu-central-1", "UseInstanceProfile": true, "RoleArn": role}, "85751e59"},
		"AWS web identity":       {settings{"ProviderType": "aws", "Region": "eu-central-1", "WebIdentityTokenFile": workload, "RoleArn": role + "-pod"}, "67cff102"},
	} {
		tt.server["Url"] = idp
		section := gossipSettings("a")
		section["Servers"] = settings{"first": tt.server, "second": maps.Clone(tt.server)}
		n, err := newNode(t, parseSection(t, section), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatalf("%s: %v", kind, err)
		}
		for _, server := range n.currentState().servers {
			source, err := server.applyCredentials(n.tokens)
			if err != nil {
				t.Fatalf("%s: %v", kind, err)
			}
			if key := source.Status().Key; key != tt.key {
				t.Errorf("%s: server %q has the key %s, want %s", kind, server.conf.Name, key, tt.key)
			}
		}
	}
}
