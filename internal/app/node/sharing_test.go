package node

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/testkit/awstest"
	"orthanc-oauth/internal/testkit/cloudtest"
	"orthanc-oauth/internal/testkit/redistest"
)

// credentialKinds returns a function that builds the section of instance i, with one server per
// kind of credential. Each server is named after its kind in
// docs/operations/distributed-caching.md; a variant follows after a dash. All providers are fakes.
// Each instance has its own private key.
func credentialKinds(t *testing.T, instances int) func(i int) map[string]any {
	t.Helper()
	w, keys := signingClient(t, instances)
	plain := newTestEnv(t)
	azure := startServer(t, &cloudtest.Cloud{Assigned: []string{"11-22"}, IdentityHeader: "canary"})
	t.Setenv("IDENTITY_ENDPOINT", azure+"/msi/token")
	t.Setenv("IDENTITY_HEADER", "canary")
	account := googleAccountFile(t)
	google := startServer(t, &cloudtest.Cloud{Accounts: map[string]cloudtest.Account{"pacs@hospital.example": {}}, RefreshToken: "canary", Subject: "a.b.c"})
	t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(google, "http://"))
	workload := secretFile(t, "a.b.c")
	user := secretFile(t, fmt.Sprintf(`{"client_id": "x", "client_secret": "y", "refresh_token": "canary", "token_uri": %q}`, google+"/token"))
	pool := secretFile(t, fmt.Sprintf(`{"type": "external_account", "audience": "//iam.googleapis.com/projects/1/x", "subject_token_type": "jwt",
		"token_url": %q, "credential_source": {"file": %q}}`, google+"/v1/token", workload))
	trusting := startServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.PostFormValue("client_assertion") == "a.b.c" {
			fmt.Fprint(w, `{"access_token": "federated", "expires_in": 3600}`)
		}
	}))
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", startServer(t, &awstest.Cloud{Role: "orthanc"}))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", secretFile(t, "[pacs]\naws_access_key_id = AKIAX\naws_secret_access_key = x"))
	archive := startServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	aws := func(keys map[string]any) map[string]any {
		maps.Copy(keys, map[string]any{"ProviderType": "aws", "Region": "eu-central-1"})
		return keys
	}
	return func(i int) map[string]any {
		servers := map[string]any{
			"client secret":          map[string]any{"TokenEndpoint": plain.tokenURL, "ClientId": clientID, "ClientSecret": oldSecret},
			"private key":            map[string]any{"TokenEndpoint": w.tokenURL, "ClientId": clientID, "PrivateKeyFile": keys[i]},
			"named Azure identity":   map[string]any{"ProviderType": "azuremanagedidentity", "ManagedIdentity": map[string]any{"ClientId": "11-22"}},
			"Azure machine identity": map[string]any{"ProviderType": "azuremanagedidentity"},
			"Google account file":    map[string]any{"ProviderType": "google", "ServiceAccountFile": account},
			"Google machine account": map[string]any{"ProviderType": "google"},
			"AWS access key":         aws(map[string]any{"AccessKeyId": "AKIAX", "SecretAccessKey": "wJalrXUtnFEMI/K7MDENG"}),
			"named AWS role":         aws(map[string]any{"UseInstanceProfile": true, "RoleArn": "arn:aws:iam::123456789012:role/orthanc"}),
			"AWS machine role":       aws(map[string]any{"UseInstanceProfile": true}),
			"AWS profile":            aws(map[string]any{"Profile": "pacs"}),
		}
		maps.Copy(servers, map[string]any{
			"private key - of another provider": map[string]any{"TokenEndpoint": trusting, "ClientId": clientID, "AssertionFile": workload},
			"Google account file - of a user":   map[string]any{"ProviderType": "google", "AuthorizedUserFile": user},
			"Google account file - of a pool":   map[string]any{"ProviderType": "google", "ExternalAccountFile": pool},
			"ServiceAccount":                    map[string]any{"ProviderType": "google", "ServiceAccount": "pacs@hospital.example"},
		})
		list := make([]any, 0, len(servers))
		for kind, server := range servers {
			s := server.(map[string]any)
			s["Name"], s["Url"] = kind, archive
			list = append(list, s)
		}
		return map[string]any{"Servers": list}
	}
}

// referenceSources records, for each kind of credential, the sources with which its requests and
// the fake provider's responses were last compared. The next review should use newer versions of
// these sources.
var referenceSources = map[string]string{
	"client secret":          "2026-12: RFC 6749; Entra ID, v2.0 client credentials flow; AWS HealthImaging Developer Guide, OIDC authentication for DICOMweb APIs",
	"private key":            "2026-12: RFC 7523, RFC 10070; SMART App Launch 2.2; MSAL for Go 1.10 (Entra ID, AD FS); Keycloak's sources",
	"named Azure identity":   "2026-12: azidentity 1.15, MSAL for Go 1.10",
	"Azure machine identity": "2026-12: azidentity 1.15, MSAL for Go 1.10; Azure Arc, authenticate against Azure resources",
	"Google account file":    "2026-12: golang.org/x/oauth2/google 0.38",
	"Google machine account": "2026-12: golang.org/x/oauth2/google 0.38",
	"AWS access key":         "2026-12: botocore of Debian 12, curl 7.88 (Signature Version 4)",
	"named AWS role":         "2026-12: aws-sdk-go-v2 config 1.33 (stscreds, ec2rolecreds, endpointcreds); STS API Reference",
	"AWS machine role":       "2026-12: aws-sdk-go-v2 config 1.33; EC2 User Guide; eks-pod-identity-agent",
	"AWS profile":            "2026-12: aws-sdk-go-v2 config 1.33 (shared configuration files)",

	"private key - of another provider": "2026-12: RFC 7523; azidentity 1.15 (workload identity)",
	"Google account file - of a user":   "2026-12: golang.org/x/oauth2/google 0.38",
	"Google account file - of a pool":   "2026-12: golang.org/x/oauth2/google 0.38 (externalaccount, stsexchange)",
	"ServiceAccount":                    "2026-12: golang.org/x/oauth2/google 0.38",
}

// googleAccountFile starts a fake Google and returns the key file of one of its service accounts.
func googleAccountFile(t *testing.T) string {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	const email = "orthanc@hospital.iam.gserviceaccount.com"
	endpoint := startServer(t, &cloudtest.Cloud{Accounts: map[string]cloudtest.Account{email: {Key: &key.PublicKey, KeyID: "1"}}})
	text, err := json.Marshal(map[string]string{
		"type": "service_account", "client_email": email, "private_key_id": "1", "token_uri": endpoint + "/token",
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "account.json")
	writeFile(t, file, string(text))
	return file
}

// TestSharing_EveryKindOnEveryBackend has three instances use every kind of credential, and counts
// their token requests. The counts must match both the status and the table in
// docs/operations/distributed-caching.md.
func TestSharing_EveryKindOnEveryBackend(t *testing.T) {
	const instances = 3
	page, err := os.ReadFile("../../../docs/operations/distributed-caching.md")
	if err != nil {
		t.Fatal(err)
	}
	section := credentialKinds(t, instances)
	key := map[string]any{"EncryptionKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}
	columns := []func(i int, fleet []*Node) map[string]any{
		func(_ int, fleet []*Node) map[string]any { return nextGossipSettings(fleet) },
		func(_ int, fleet []*Node) map[string]any {
			both := nextGossipSettings(fleet)
			maps.Copy(both, key)
			return both
		},
		dedicatedRedis(t, nil), dedicatedRedis(t, key),
		func(int, []*Node) map[string]any { return map[string]any{"CacheBackend": "memory"} },
	}
	requests := map[string][]string{}
	for _, backend := range columns {
		var fleet []*Node
		for i := range instances {
			conf := section(i)
			maps.Copy(conf, backend(i, fleet))
			n, _ := startNode(t, conf)
			fleet = append(fleet, n)
		}
		eventually(t, func() error {
			for _, n := range fleet {
				if got := len(n.backend.members()); n.currentState().conf.Backend == "gossip" && got != instances {
					return fmt.Errorf("%d members", got)
				}
			}
			return nil
		})
		for name, count := range queryAllServers(t, fleet) {
			requests[name] = append(requests[name], fmt.Sprint(count))
		}
	}
	t.Log("| kind of credential | requests of three instances: gossip, with EncryptionKey, redis, with EncryptionKey, memory | last compared with |")
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		counts := requests[name]
		t.Logf("| %s | %s | %s |", name, strings.Join(counts, ", "), referenceSources[name])
		if referenceSources[name] == "" {
			t.Errorf("%s: nothing says what it was compared with", name)
		}
		kind, _, _ := strings.Cut(name, " - ")
		if cells := sharedCells(counts); !regexp.MustCompile(`(?m)^\| .*\b` + kind + `\b.*` + regexp.QuoteMeta(cells) + `$`).Match(page) {
			t.Errorf("distributed-caching.md does not say of %q: %s", name, cells)
		}
	}
}

// The Pod Identity agent proves a session's account but not its role, so each instance asks its own
// agent. The documentation must say so.
func TestSharing_PodIdentityIsNotShared(t *testing.T) {
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", startServer(t, &awstest.Cloud{Role: "orthanc"})+"/v1/credentials")
	archive := startServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	conf := nextGossipSettings(nil)
	maps.Copy(conf, map[string]any{"Servers": map[string]any{"aws": map[string]any{
		"Url": archive, "ProviderType": "aws", "Region": "eu-west-1", "UseInstanceProfile": true, "RoleArn": "arn:aws:iam::123456789012:role/orthanc",
	}}})
	n, _ := startNode(t, conf)
	if res := get(n, "/aws/studies"); res.Code != http.StatusOK {
		t.Errorf("%d: %s", res.Code, res.Body)
	}
	if st := n.serverStatus(t.Context())[0]; st.Shared || !strings.Contains(st.Sharing, "Pod Identity") {
		t.Errorf("shared %v: %q", st.Shared, st.Sharing)
	}
	page, err := os.ReadFile("../../../docs/operations/distributed-caching.md")
	if err != nil || !regexp.MustCompile(`(?m)^\| .*\bEKS pod identity\b.*\| no \| no \|$`).Match(page) {
		t.Errorf("distributed-caching.md does not say it: %v", err)
	}
}

// sharedCells converts counts of token requests into the cells of the documented table. The counts
// are for gossip without and with EncryptionKey, Redis without and with it, and memory.
func sharedCells(counts []string) string {
	switch strings.Join(counts, " ") {
	case "1 1 1 1 3":
		return "| yes | yes |"
	case "1 1 3 1 3":
		return "| yes | with `EncryptionKey` |"
	case "3 3 3 3 3":
		return "| no | no |"
	}
	return strings.Join(counts, " ")
}

// nextGossipSettings returns the gossip settings of a new instance that joins fleet.
func nextGossipSettings(fleet []*Node) map[string]any {
	var peers []string
	for _, n := range fleet {
		peers = append(peers, n.backend.members()[0].Addr.String())
	}
	return gossipSettings(fmt.Sprint("n", len(fleet)), peers...)
}

func dedicatedRedis(t *testing.T, more map[string]any) func(int, []*Node) map[string]any {
	s := redistest.Start(t)
	return func(int, []*Node) map[string]any {
		conf := redisSettings(s, nil)
		maps.Copy(conf, more)
		return conf
	}
}

// queryAllServers sends a request to each server through each instance, and returns the number of
// token requests per server. It checks those numbers against the sharing that the status reports.
func queryAllServers(t *testing.T, fleet []*Node) map[string]uint64 {
	t.Helper()
	requests := map[string]uint64{}
	for _, n := range fleet {
		for _, s := range n.currentState().servers {
			if res := get(n, "/"+strings.ReplaceAll(s.conf.Name, " ", "%20")+"/studies"); res.Code != http.StatusOK {
				t.Errorf("%s, %s: %d: %s", n.currentState().conf.Backend, s.conf.Name, res.Code, res.Body)
			}
		}
	}
	for _, n := range fleet {
		for _, st := range n.serverStatus(t.Context()) {
			requests[st.Name] += uint64(st.TokenAcquisition) //nolint:gosec // a count
		}
	}
	for _, st := range fleet[0].serverStatus(t.Context()) {
		want := uint64(len(fleet))
		if st.Shared {
			want = 1
		}
		if requests[st.Name] != want || strings.HasPrefix(st.Sharing, "not shared") == st.Shared {
			t.Errorf("%s, %s: asked %d times, and status says %v, %q", fleet[0].currentState().conf.Backend, st.Name, requests[st.Name], st.Shared, st.Sharing)
		}
		t.Logf("%s, %s: %d, %s", fleet[0].currentState().conf.Backend, st.Name, requests[st.Name], st.Sharing)
	}
	return requests
}

func TestDoctor_NotesATokenThatTheBackendCannotShare(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	n, _ := startNode(t, env.configSection(secretFile(t, oldSecret), gossipSettings("a")))
	if findings := n.checkUnsharedServers(t.Context()); len(findings) > 0 {
		t.Errorf("with a client secret: %+v", findings)
	}
	server := n.currentState().servers[0]
	server.mu.Lock()
	server.sharing = sharingPolicy{description: "not shared: set EncryptionKey"}
	server.mu.Unlock()
	if findings := n.checkUnsharedServers(t.Context()); len(findings) != 1 || findings[0].Observed != "pacs: not shared: set EncryptionKey" {
		t.Errorf("got %+v", findings)
	}
}

// Without AccessKeyId, a secret access key says nothing about the identity of a machine.
func TestSharingPolicy_IgnoresASecretAccessKeyWithoutItsID(t *testing.T) {
	const (
		secret = "a-leftover-secret-access-key"
		role   = `"UseInstanceProfile": true, "RoleArn": "arn:aws:iam::123456789012:role/orthanc"`
		key    = `"EncryptionKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=", `
	)
	for name, c := range map[string]struct {
		section, server      string
		isShared, usesSecret bool
	}{
		"the machine's role":              {section: key, server: `"UseInstanceProfile": true`},
		"a profile":                       {section: key, server: `"Profile": "pacs"`},
		"a named role":                    {server: role},
		"a named role with EncryptionKey": {section: key, server: role, isShared: true},
		"an access key":                   {server: `"AccessKeyId": "AKIAX"`, isShared: true, usesSecret: true},
	} {
		t.Run(name, func(t *testing.T) {
			conf, err := config.Parse(fmt.Appendf(nil, `{"DicomWeb": {"OAuth": {"CacheBackend": "redis", %s"Servers": {"a":
				{"Url": "https://a.example/", "ProviderType": "aws", "SecretAccessKey": %q, %s}}}}}`, c.section, secret, c.server), config.Options{})
			if err != nil {
				t.Fatal(err)
			}
			clients := newOAuthClients(conf)
			policy, err := clients.sharingPolicyFor(conf.Servers[0])
			if usesSecret := policy.secret.Reveal() == secret; err != nil || policy.shared != c.isShared || usesSecret != c.usesSecret {
				t.Errorf("%s; the secret access key protects the sessions: %v; error: %v", policy.description, usesSecret, err)
			}
		})
	}
}
