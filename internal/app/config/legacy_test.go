package config

import (
	"slices"
	"strings"
	"testing"
)

// The configurations are spelled as in the Python plugin's three documents, including the extra
// keys that each of them uses.
func TestParse_AcceptsThePythonPluginsDocumentedExamples(t *testing.T) {
	const server = `"Url": "https://dicom.example.com/v2/", "TokenEndpoint": "https://login.example.com/oauth2/token",
		"ClientId": "${OAUTH_CLIENT_ID}", "ClientSecret": "${OAUTH_CLIENT_SECRET}"`
	tests := []struct {
		name, text string
		backend    string
		warnings   []string
	}{
		{
			"guide, option 1", `{"Plugins": ["/path/to/dicomweb_oauth_plugin.py"], "DicomWeb": {"OAuth": {"Enabled": true,
			"CacheBackend": "redis", "Redis": {"Host": "redis.example.com", "Port": 6379, "DB": 0,
			"Password": "${REDIS_PASSWORD}", "Prefix": "orthanc:oauth:"}, "Servers": [{"Name": "a", ` + server + `}]}}}`,
			BackendRedis,
			[]string{
				`DicomWeb.OAuth.Redis: Redis is on another machine and is used without TLS; protect it with SSL and Password`,
				`Plugins: loads dicomweb_oauth_plugin.py, the Python plugin that orthanc-oauth replaces; remove it, and remove orthanc-python too if no other script needs it`,
			},
		},
		{
			"reference, servers by name", `{"DicomWebOAuth": {"Servers": {"a": {` + server + `, "Scope": "x/.default",
			"TokenRefreshBufferSeconds": 600, "VerifySSL": true, "ProviderType": "azure"}}}}`,
			BackendMemory,
			nil,
		},
		{
			"older keys", `{"DicomWeb": {"OAuth": {"CacheType": "memory", "ConfigVersion": "1.0", "LogLevel": "INFO",
			"Servers": {"a": {` + server + `, "RefreshBufferSeconds": 60, "Type": "Generic"}}}}}`,
			BackendMemory,
			[]string{
				`DicomWeb.OAuth.CacheType: is an old name; rename it to "CacheBackend"`,
				`DicomWeb.OAuth.Servers "a": RefreshBufferSeconds: is an old name; rename it to "TokenRefreshBufferSeconds"`,
				`DicomWeb.OAuth.Servers "a": Type: is an old name; rename it to "ProviderType"`,
				`DicomWeb.OAuth.ConfigVersion: version 1.0 is treated as 2.0; change the value to "2.0"`,
			},
		},
		{
			"keys at the root, one of them Orthanc's", `{"LogLevel": "default", "EnableMetrics": false, "ConfigVersion": "2.0",
			"DicomWeb": {"OAuth": {"Servers": {"a": {` + server + `}}}}}`,
			BackendMemory, nil,
		},
		{
			"a root LogLevel for another program", `{"LogLevel": {"core": 1}, "DicomWeb": {"OAuth": {"Servers": {"a": {` + server + `}}}}}`,
			BackendMemory,
			[]string{`LogLevel: found an object at the top level of the file, which is ignored; allowed: "debug", "info", "warn", "warning", "error", "critical", "default"`},
		},
		{
			"Redis URL", `{"DicomWeb": {"OAuth": {"CacheBackend": "redis", "RedisUrl": "redis://:p@localhost:6379/0", "Servers": {"a": {` + server + `}}}}}`,
			BackendRedis,
			[]string{`DicomWeb.OAuth.RedisUrl: is an old setting; replace it with a "Redis" object that has "Host", "Port", "DB", "Password", "SSL"`},
		},
		{
			"keys without effect", `{"DicomWeb": {"OAuth": {"LogFile": "/x", "AuditLogging": {"Enabled": true}, "TokenValidation": true,
			"RateLimiting": {}, "Servers": {"a": {` + server + `, "TokenLifetime": 3600, "RequireHTTPS": true}}}}}`,
			BackendMemory,
			[]string{
				`DicomWeb.OAuth.LogFile: has no effect and can be removed: the plugin writes to Orthanc's log (--logfile, --logdir), and the sidecar writes to standard error`,
				`DicomWeb.OAuth.AuditLogging: has no effect and can be removed: use SecurityLog`,
				`DicomWeb.OAuth.TokenValidation: has no effect and can be removed: the archive validates the tokens`,
				`DicomWeb.OAuth.RateLimiting: has no effect and can be removed: use RateLimitRequests`,
				`DicomWeb.OAuth.Servers "a": TokenLifetime: has no effect and can be removed: the identity provider sets the lifetime (expires_in); AssumedLifetimeSeconds applies if it does not`,
				`DicomWeb.OAuth.Servers "a": RequireHTTPS: has no effect and can be removed: TokenEndpoint must use https except on loopback or with AllowInsecure, and a Url with http causes a warning`,
			},
		},
		{
			"values that enable no feature", `{"DicomWeb": {"OAuth": {"DisableJWTValidation": true, "Servers": {"a": {` + server + `,
			"UseManagedIdentity": false, "TenantId": "", "Mode": "proxy"}}}}}`,
			BackendMemory,
			[]string{
				`DicomWeb.OAuth.DisableJWTValidation: has no effect; remove it`,
			},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cfg := mustParse(t, tt.text, Options{Expand: true, Getenv: fakeEnv(
				"OAUTH_CLIENT_ID", "id", "OAUTH_CLIENT_SECRET", "01234567890123456789", "REDIS_PASSWORD", "p")})
			if cfg.Backend != tt.backend || len(cfg.Servers) != 1 || cfg.Servers[0].ClientID != "id" {
				t.Errorf("backend %q, servers %+v", cfg.Backend, cfg.Servers)
			}
			if got, want := warningsOf(cfg), strings.Join(tt.warnings, "\n"); got != want {
				t.Errorf("warnings\n%s\nwant\n%s", got, want)
			}
		})
	}
}

// TestParse_RefusesUnsupportedFeatures enables each feature that this product lacks. None may be
// silently ignored.
func TestParse_RefusesUnsupportedFeatures(t *testing.T) {
	enablingValues := map[string]string{
		"Mode": `"direct"`, "Pkcs11": `true`, "JWTPublicKey": `"/k.pem"`, "JWTAudience": `["a"]`,
		"JWTIssuer": `"i"`, "JWTAlgorithms": `["RS256"]`, "JWTEnforce": `true`, "DisableJWTValidation": `false`,
	}
	for _, k := range append([]legacyKey{{scope: inServer, key: "Mode", refuseReason: noDirectModeReason}}, legacyKeys...) {
		pair := `"` + k.key + `": ` + enablingValues[k.key] + `, `
		if k.refuseReason != "" && k.scope&inSection != 0 {
			wantParseError(t, withServer(``, pair), "DicomWeb.OAuth."+k.key+": ", k.refuseReason)
		}
		if k.refuseReason != "" && k.scope&inServer != 0 {
			wantParseError(t, withServer(pair, ``), `DicomWeb.OAuth.Servers[0] "pacs": `+k.key+": ", k.refuseReason)
		}
	}
}

// wantParseError checks that parsing text fails with exactly one error, which starts with where and
// ends with why.
func wantParseError(t *testing.T, text, wantPrefix, wantSuffix string) {
	t.Helper()
	_, err := Parse([]byte(text), Options{})
	if err == nil || !strings.HasPrefix(err.Error(), wantPrefix) || !strings.HasSuffix(err.Error(), wantSuffix) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got\n%v\nwant\n%s...%s", err, wantPrefix, wantSuffix)
	}
}

func TestParse_RefusesGooglesTokenEndpoint(t *testing.T) {
	text := strings.Replace(withServer(``, ``), "https://idp.example.com/token", "https://oauth2.googleapis.com/token", 1)
	wantParseError(t, text, `DicomWeb.OAuth.Servers[0] "pacs": TokenEndpoint: `, "set ProviderType to \"google\" and use ServiceAccountFile")
}

func TestParse_WarnsOfAnAzureScopeWithoutDefault(t *testing.T) {
	text := strings.Replace(withServer(`"Scope": "https://dicom.healthcareapis.azure.com", `, ``),
		"https://idp.example.com/token", "https://login.microsoftonline.com/t/oauth2/v2.0/token", 1)
	const want = `DicomWeb.OAuth.Servers[0] "pacs": Scope: Entra ID's v2.0 endpoint requires a scope that ends in "/.default"`
	if got := warningsOf(mustParse(t, text, Options{})); got != want {
		t.Errorf("warnings %q, want %q", got, want)
	}
}

// Orthanc substitutes variables in the raw text of its files. It knows four patterns, inserts
// values without escaping, and allows any character but a colon in a name.
func TestExpand_AsOrthancDoes(t *testing.T) {
	getenv := fakeEnv("SECRET", `0123456789\\0123456789`, "MORE", `x", "Audience": "y`, "MY-VAR", "dash", "EMPTY", "", "PORT", "6380")
	for text, want := range map[string]string{
		`${MY-VAR}`: "dash", `${EMPTY}${EMPTY:-d}`: "", `${N:-a}`: "a", `${N:-'a}b'}`: "a}b", `${N:-"a}b"}`: "a}b",
		`${N:-'a"}`: `${N:-'a"}`, `$MY-VAR $${MY-VAR}`: "$MY-VAR $dash", `${MORE}`: "x",
	} {
		cfg, err := Parse([]byte(withServer(`"Resource": "`+text+`", `, ``)), Options{Expand: true, Getenv: getenv})
		if strings.HasPrefix(text, `${N:-'a"`) {
			if err == nil || !strings.Contains(err.Error(), "a comma or a bracket is missing") {
				t.Errorf("%s: %v", text, err)
			}
			continue
		}
		if err != nil || cfg.Servers[0].Resource != want {
			t.Errorf("%s: %+v, %v, want %s", text, cfg.Servers, err, want)
		}
	}
	text := strings.Replace(withServer(``, `"CacheBackend": "redis", "Redis": {"Port": "${PORT}"}, `), "a-secret-of-more-than-20-characters", "${SECRET}", 1)
	cfg := mustParse(t, text, Options{Expand: true, Getenv: getenv})
	if secret, err := cfg.Servers[0].ClientSecret.Load(); err != nil || secret.Reveal() != `0123456789\0123456789` || cfg.Redis.Addrs[0] != "localhost:6380" {
		t.Errorf("%q, %v, %v: the escapes of JSON count in a value", secret.Reveal(), err, cfg.Redis.Addrs)
	}
	if _, err := Parse([]byte("{\n \"Name\": \"${}\"}"), Options{Expand: true}); err == nil || err.Error() != `malformed JSON at line 2, column 11: the variable name after ${ is missing, so Orthanc will not start` {
		t.Error(err)
	}
}

func TestExpand_SidecarEscapesValuesInStrings(t *testing.T) {
	getenv := fakeEnv("NAME", "pacs", "QUOTE", `a"b`, "EMPTY", "", "SECRET", "0123456789012345678901234", "SCOPE", "s")
	text := `{"HttpProxy": "${UNSET}", "DicomWeb": {"OAuth": {"UsersFile": "/u", "AdminTokenFile": "/u", "Servers": [{"Name": "${NAME}", "Url": "https://${HOST:-d.example.com}/", // ${UNSET}
		"TokenEndpoint": "https://i.example.com/t", "ClientId": "x${EMPTY}${EMPTY:-d}y", "ClientSecret": "${SECRET}",
		"Scope": "${SCOPE} $SCOPE ${} $${SCOPE}", "EndpointParams": {"a": ["${QUOTE}", "${EMPTY2:-}"]}}]}}}`
	text = strings.ReplaceAll(text, "/u", writeFile(t, "users", "x"))
	cfg := mustParse(t, text, Options{Sidecar: true, Expand: true, Getenv: getenv})
	s := cfg.Servers[0]
	if s.Name != "pacs" || s.URL != "https://d.example.com/" || s.ClientID != "xy" || s.Scope != "s $SCOPE ${} $s" {
		t.Errorf("server %+v", s)
	}
	if got := s.EndpointParams.Values()["a"]; !slices.Equal(got, []string{`a"b`, ""}) {
		t.Errorf("parameter %q", got)
	}
	if !cfg.Orthanc.HTTPProxy.IsZero() {
		t.Error("an unset variable outside of the section is not empty")
	}
}

func TestExpand_SidecarReportsEveryUnsetVariable(t *testing.T) {
	for text, want := range map[string]string{
		withServer(`"Scope": "${A}${B:-x}${C}", `, ``): `DicomWeb.OAuth.Servers[0] "pacs": Scope: environment variable "A" is not set; set it, or write ${A:-default}
DicomWeb.OAuth.Servers[0] "pacs": Scope: environment variable "C" is not set; set it, or write ${C:-default}`,
		withServer(``, `"Gossip": {"Peers": ["x", "${PEER}"]}, `):                             `DicomWeb.OAuth.Gossip.Peers[1]: environment variable "PEER" is not set; set it, or write ${PEER:-default}`,
		strings.Replace(withServer(``, ``), "a-secret-of-more-than-20-characters", "${S}", 1): `DicomWeb.OAuth.Servers[0] "pacs": ClientSecret: environment variable "S" is not set; set it, or write ${S:-default}`,
		withSection(`"Servers": {"a": {"Url": "${U}", "Name": "a"}}`):                         `DicomWeb.OAuth.Servers "a": Url: environment variable "U" is not set; set it, or write ${U:-default}`,
	} {
		cfg, err := Parse([]byte(text), Options{Sidecar: true, Expand: true, Getenv: fakeEnv()})
		if err == nil || !strings.Contains(err.Error()+"\n", want+"\n") || strings.Contains(err.Error(), "is empty") {
			t.Errorf("got\n%v\nwant\n%s", err, want)
		}
		if cfg == nil {
			t.Error("no Config for the warnings")
		}
	}
}

func TestExpand_PluginDoesNotExpandAgain(t *testing.T) {
	cfg := mustParse(t, withServer(`"Scope": "${A}", `, ``), Options{Getenv: fakeEnv("A", "x")})
	if cfg.Servers[0].Scope != "${A}" {
		t.Errorf("scope %q: Orthanc's core replaces variables, once", cfg.Servers[0].Scope)
	}
}

// Legacy keys also accept quoted booleans, as they result from "${VAR}", and enum values in any
// case.
func TestParse_LegacyKeysAreCoercedLikeOtherKeys(t *testing.T) {
	if s := mustParse(t, withAccount(`, "UseManagedIdentity": "true"`), Options{}).Servers[0]; s.Provider != ProviderManagedIdentity {
		t.Errorf("provider %q", s.Provider)
	}
	mustParse(t, withServer(`"Pkcs11": "false", "JWTEnforce": "False", "DisableJWTValidation": "true", `, ``), Options{})
	mustParse(t, withAccount(`, "ProviderType": "aws", "ClientId": "", "ClientSecret": "", "UseInstanceProfile": "true"`), Options{})
	if cfg := mustParse(t, withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {"Enabled": "false"}, `), Options{}); warningsOf(cfg) != "" {
		t.Errorf("a section that is off warns: %s", warningsOf(cfg))
	}
	wantParseError(t, withServer(`"Mode": "Direct", `, ``), `DicomWeb.OAuth.Servers[0] "pacs": Mode: direct mode is not supported`, `use "proxy"`)
}
