package config

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestPasteWarnings_FindCommonMistakes(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{"ClientId", "orthanc ", "ends with a space"},
		{"ClientId", "\torthanc", "starts with a tab"},
		{"ClientId", "orth\u00a0anc", "no-break space (U+00A0)"},
		{"ClientId", "\u200borthanc", "zero-width space (U+200B)"},
		{"Audience", "api\u00adid", "invisible character (U+00AD)"},
		{"ClientId", "my client für PACS", ""},
		{"Url", "https://a.example.com/v2/Studies/", "remove /studies"},
		{"Url", "https://a.example.com/studies/1.2.840.1/series", "remove /studies"},
		{"Url", "https://a.example.com/studies/dicom-web", ""},
		{"Url", "https://a.example.com/instances/1", ""},
		{"Url", "https://studies", ""},
		{"TokenEndpoint", "https://i.example.com/realms/a/protocol/openid-connect/auth", "login page"},
		{"TokenEndpoint", "https://i.example.com/oauth2/v2.0/authorize?p=1", "login page"},
		{"TokenEndpoint", "https://i.example.com/.well-known/openid-configuration", "discovery document"},
		{"TokenEndpoint", "https://i.example.com/auth/realms/a/", "set it as Issuer"},
		{"TokenEndpoint", "https://i.example.com/userinfo", "different endpoint"},
		{"TokenEndpoint", "https://i.example.com/auth/realms/a/protocol/openid-connect/token", ""},
		{"TokenEndpoint", "https://i.example.com/oauth", ""},
		{"Issuer", "https://i.example.com/oauth2/token", "set it as TokenEndpoint"},
		{"Issuer", "https://i.example.com/.well-known/openid-configuration", ""}, // discovery accepts this form
		{"Peers", "pacs-2:8042", "Orthanc's HTTP port"},
		{"Peers", "pacs-2:7946", ""},
	} {
		got := strings.Join(PasteWarnings(tt.key, tt.value), "\n")
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s %q: got %q, want %q", tt.key, tt.value, got, tt.want)
		}
	}
}

func TestParse_WarnsAboutPastedValuesAndKeepsThem(t *testing.T) {
	cfg := mustParse(t, `{"HttpPort": 8080, "DicomWebOAuth": {"CacheBackend": "gossip",
		"Gossip": {"BindAddr": "::1", "BindPort": 8044, "Peers": ["a:8080", "b:8044", "c:8042"]},
		"Servers": {"off": {"Enabled": false, "Url": "https://a.example.com/studies"},
			"pacs": {"Url": "https://a.example.com/studies", "TokenEndpoint": "https://i.example.com/auth",
			"ClientId": "orthanc ", "ClientSecret": "canary-of-more-than-20-characters\u200b"}}}}`, Options{})
	var places []string
	for _, w := range cfg.Warnings {
		places = append(places, strings.TrimPrefix(w.Path, "DicomWebOAuth.")+w.Key)
	}
	const want = "ServersClientId ServersClientSecret ServersTokenEndpoint ServersUrl Gossip.Peers[0] Gossip.Peers[2]"
	if got := warningsOf(cfg); strings.Join(places, " ") != want || strings.Contains(got, "canary") || cfg.Servers[0].ClientID != "orthanc " {
		t.Errorf("client id %q, warnings:\n%s", cfg.Servers[0].ClientID, got)
	}
}

// settingsThatExpectNames returns the paths of all settings below p that name a file or a variable.
func settingsThatExpectNames(p *schemaProperty) (paths [][]string) {
	for key, child := range p.Properties {
		if strings.HasSuffix(key, "File") || strings.HasSuffix(key, "Env") || strings.HasSuffix(key, "VerifySSL") ||
			key == "SecurityLog" || key == SecretExpiryKey {
			paths = append(paths, []string{key})
		}
		for _, rest := range settingsThatExpectNames(child) {
			paths = append(paths, append([]string{key}, rest...))
		}
	}
	return paths
}

// visibleOutput returns everything that a user can get to see of a configuration.
func visibleOutput(t *testing.T, root map[string]any, opts Options) string {
	t.Helper()
	text, err := json.Marshal(root)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := Parse(text, opts)
	output := fmt.Sprint(err, cfg.Warnings, cfg.Redacted(), cfg.TrustedFiles)
	for _, s := range cfg.Servers { // these files are read only while the instance runs
		for _, name := range []string{s.Account.AWS.WebIdentityTokenFile, cfg.Orthanc.HTTPSCACertificates} {
			_, err := cfg.Files.Read(name, maxSecretBytes)
			output += fmt.Sprint(err)
		}
	}
	return output
}

func TestParse_NeverShowsASecretPastedInPlaceOfAName(t *testing.T) {
	testenv.SkipIfShort(t)
	folder := t.TempDir()
	secrets := []string{
		"Xy78Q~canary.Ab-9_z", "/9canary+Q/Zx//k=", "canary", "-----BEGIN PRIVATE KEY-----\ncanary/" + strings.Repeat("A", 300),
		"eyJcanary" + strings.Repeat("A", 300), "canary" + strings.Repeat("A", 300) + "/B", // too long for a file name
	}
	servers := []string{
		`{"TokenEndpoint": "https://i.example.com/token", "ClientId": "c"}`,
		`{"TokenEndpoint": "https://i.example.com/token", "ClientId": "c", "ClientSecret": "s", "Enabled": false}`,
		`{"TokenEndpoint": "https://i.example.com/token", "ClientId": "c", "ClientSecret": "s"}`,
		`{"ProviderType": "aws"}`, `{"ProviderType": "google"}`,
	}
	const sectionText = `{"CacheBackend": %q, "Servers": {"pacs": %s}, "ListenTLS": {"CertFile": "a.pem", "KeyFile": "a.pem"},
		"Redis": {}, "Gossip": {"BindAddr": "::1", "TLS": {"CAFile": "a.pem", "CertFile": "a.pem", "KeyFile": "a.pem"}}}`
	paths := append(settingsThatExpectNames(sectionSchema), []string{"HttpsCACertificates"})
	for _, path := range settingsThatExpectNames(serverSchema) {
		paths = append(paths, append([]string{"Servers", "pacs"}, path...))
	}
	for _, path := range paths {
		for i := range len(servers) * len(secrets) {
			pasted, key := secrets[i%len(secrets)], path[len(path)-1]
			if key == "SecurityLog" && pasted == "canary" {
				continue // a plain word is a reasonable name for a new file
			}
			var section map[string]any
			backend := []string{BackendMemory, BackendRedis, BackendGossip}[(i+i/len(secrets))%3]
			if err := json.Unmarshal(fmt.Appendf(nil, sectionText, backend, servers[i/len(secrets)]), &section); err != nil {
				t.Fatal(err)
			}
			root := map[string]any{"DicomWebOAuth": section}
			objectAt(section, "Servers", "pacs")["Url"] = "https://a.example.com"
			if key == "HttpsCACertificates" {
				root[key] = pasted
			} else {
				objectAt(section, path[:len(path)-1]...)[key] = pasted
			}
			opts := Options{Sidecar: path[0] == "ListenTLS" || sectionSchema.child(key) != nil && sectionSchema.child(key).Sidecar, SourcePaths: []string{folder}}
			if output := visibleOutput(t, root, opts); strings.Contains(output, "canary") {
				t.Fatalf("%v shows the secret:\n%s", path, output)
			}
		}
	}
}

func TestParse_ShowsNamesThatLookLikeNames(t *testing.T) {
	folder := testenv.TempDir(t)
	for keys, want := range map[string]string{
		`"ClientSecretFile": "/run/secrets/pacs"`:       `"/run/secrets/pacs"`,
		`"ClientSecretFile": "` + folder + `/Missing1"`: `/Missing1"`,
		`"ClientSecretFile": "pacs.txt"`:                `"pacs.txt"`,
		`"ClientSecretEnv": "PACS_2_SECRET"`:            `"PACS_2_SECRET" is not set`,
		`"ClientSecretEnv": "A1B2C3D4E5F60718"`:         `(name not shown`,
		`"ClientSecret": "${Xy78Q~canary}"`:             `(name not shown`,
	} {
		cfg, err := Parse([]byte(withSection(`"Servers": {"pacs": {"Url": "https://a.example.com", "TokenEndpoint": "https://i.example.com/token",
			"ClientId": "c", `+keys+`}}`)), Options{Expand: true, Getenv: fakeEnv()})
		if got := fmt.Sprint(err, cfg.Warnings); !strings.Contains(got, want) || strings.Contains(got, "canary") {
			t.Errorf("%s: got %s, want %s", keys, got, want)
		}
	}
}

func TestFingerprint_DoesNotDependOnWhichFilesExist(t *testing.T) {
	text := withSection(`"Servers": {"a": {"Url": "https://a.example.com", "ProviderType": "aws", "WebIdentityTokenFile": "token"}}`)
	with := mustParse(t, text, Options{SourcePaths: []string{writeFile(t, "token", "x")}})
	without := mustParse(t, text, Options{})
	if with.Fingerprint() != without.Fingerprint() || !strings.Contains(fmt.Sprint(with.Redacted()), "WebIdentityTokenFile:token") {
		t.Errorf("%s and %s, for %v", with.Fingerprint(), without.Fingerprint(), with.Redacted())
	}
}
