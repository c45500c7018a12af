package config

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"log/slog"
	"maps"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/certtest"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestParse_Defaults(t *testing.T) {
	cfg := mustParse(t, withServer(``, ``), Options{})
	if len(cfg.Warnings) != 0 || len(cfg.Degraded) != 0 {
		t.Errorf("a plain configuration warns: %s", warningsOf(cfg))
	}
	want := Server{
		Name: "pacs", URL: "https://dicom.example.com/v2/", TokenEndpoint: "https://idp.example.com/token",
		ClientID: "orthanc", AuthStyle: "auto",
		RefreshBuffer: 300 * time.Second, Provider: "generic", Timeout: time.Hour,
		Resilience: Resilience{
			CircuitBreakerFailureThreshold: 5, CircuitBreakerTimeout: time.Minute,
			RetryMaxAttempts: 3, RetryStrategy: "exponential", RetryInitialDelay: time.Second,
			RetryMultiplier: 2, RetryMaxDelay: 30 * time.Second, RetryIncrement: time.Second,
		},
		Budget: Budget{WarnPercent: 80, AtLimit: "warn"},
	}
	got := cfg.Servers[0]
	got.ClientSecret, got.EndpointParams, got.Headers = SecretRef{}, Params{}, Headers{}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("server\n%+v\nwant\n%+v", got, want)
	}
	if cfg.Backend != BackendMemory || cfg.IdleReason != "" || !cfg.EnableMetrics || cfg.LogLevel != slog.LevelInfo {
		t.Errorf("section %+v", cfg)
	}
	if (cfg.Proxy != Proxy{Timeout: time.Hour, ReplayBytes: 8 << 20, ReplayTotalBytes: 64 << 20}) {
		t.Errorf("proxy %+v", cfg.Proxy)
	}
	if cfg.AssumedLifetime != 300*time.Second || cfg.SecurityLog != "inline" {
		t.Errorf("assumed lifetime %v, security log %q", cfg.AssumedLifetime, cfg.SecurityLog)
	}
	if o := cfg.Orthanc; o.DicomWebRoot != "/dicom-web/" || !o.DicomWebEnabled || !o.HTTPSVerifyPeers || o.ServersInDatabase {
		t.Errorf("orthanc %+v", o)
	}
}

func TestParse_ServersAsObjectAreTheSameAsAnArray(t *testing.T) {
	object := mustParse(t, withSection(`"Servers": {"b": {`+minimalServer+`}, "a": {"Scope": "x", `+minimalServer+`}}`), Options{})
	array := mustParse(t, withSection(`"Servers": [{"Name": "a", "Scope": "x", `+minimalServer+`}, {"Name": "b", `+minimalServer+`}]`), Options{})
	for _, cfg := range []*Config{object, array} {
		for i := range cfg.Servers {
			cfg.Servers[i].ClientSecret = SecretRef{}
		}
	}
	if !reflect.DeepEqual(object.Servers, array.Servers) {
		t.Errorf("object\n%+v\narray\n%+v", object.Servers, array.Servers)
	}
}

func TestParse_AcceptsCommentsAndTrailingCommas(t *testing.T) {
	cfg := mustParse(t, "\xef\xbb\xbf"+`// a comment
	{
	  "Name": "a // b /* c */ \" , ]", /* another,
	  one */
	  "DicomWeb": {"OAuth": {"Servers": [{"Name": "pacs", `+minimalServer+`,},], } } // last
	,}`, Options{})
	if len(cfg.Servers) != 1 {
		t.Errorf("servers %v", cfg.Servers)
	}
}

func TestParse_AcceptsAllThreeSectionLocations(t *testing.T) {
	section := `{"Servers": {"pacs": {` + minimalServer + `}}}`
	for text, warnings := range map[string]string{
		`{"DicomWeb": {"OAuth": ` + section + `}}`: "",
		`{"DicomWebOAuth": ` + section + `}`:       "",
		section:                                    "",
	} {
		cfg := mustParse(t, text, Options{})
		if len(cfg.Servers) != 1 || warningsOf(cfg) != warnings {
			t.Errorf("%s\n%d servers, warnings %q", text, len(cfg.Servers), warningsOf(cfg))
		}
	}
}

func TestParse_NoServersIsOnlyAWarning(t *testing.T) {
	// The second example in the Python plugin's guide has no servers.
	cfg := mustParse(t, withSection(`"Enabled": true, "CacheBackend": "memory"`), Options{})
	if got, want := warningsOf(cfg), "DicomWeb.OAuth.Servers: no server is enabled, so no tokens are requested; add one with \"orthanc-oauth init\""; got != want {
		t.Errorf("warnings %q, want %q", got, want)
	}
}

func TestParse_ErrorsInADisabledSectionAreWarnings(t *testing.T) {
	cfg := mustParse(t, withSection(`"Enabled": false, "Servers": {"pacs": {"Url": true}}`), Options{})
	if cfg.IdleReason != "DicomWeb.OAuth.Enabled is false" || len(cfg.Servers) != 0 || !strings.Contains(warningsOf(cfg), "Url: found true") {
		t.Errorf("idle %q, servers %v, warnings %q", cfg.IdleReason, cfg.Servers, warningsOf(cfg))
	}
}

func TestParse_IsIdleWithoutASectionOrSwitchedOff(t *testing.T) {
	const missing = `no section "DicomWeb.OAuth" or "DicomWebOAuth"; `
	const none = missing + `run "orthanc-oauth init" to create one`
	for text, want := range map[string]string{
		`{}`:                  none,
		`{"Name": "orthanc"}`: none,
		`{"Plugins": ["/usr/share/orthanc/plugins"], "DicomWeb": {"Enable": true}}`:                  none,
		`{"Plugins": [], "Redis": {"Host": "of another plugin"}, "Proxy": 5, "CacheBackend": "odd"}`: none, // a file with Plugins is never a bare section
		`{"DicomWeb": 5}`: none,
		`{"DicomWeb": {"Root": "/", "Host": "x"}, "Auth": {}}`: none,
		`{"DicomWeb": {"Oauht": {"Enabled": true}}}`:           missing + `found "DicomWeb.Oauht", did you mean "DicomWeb.OAuth"?`,
		`{"DicomWebb": {"OAuth": {}}}`:                         missing + `found "DicomWebb.OAuth", did you mean "DicomWeb.OAuth"?`,
		`{"DicomWeb.OAuth": {"Enabled": true}}`:                missing + `found "DicomWeb.OAuth", did you mean "DicomWebOAuth"?`,
		`{"DicomWeb": {"Servers": {"own": {"Url": "https://a.example"}, "pacs": {"Url": "https://b.example", "TokenEndpoint": "https://c.example"}}}}`: missing +
			`server "pacs" in DicomWeb.Servers has the OAuth setting "TokenEndpoint", which has no effect there; move the server to DicomWeb.OAuth.Servers`,
		`{"DicomWeb": {"OAuth": {"Enable": false}}}`:                                       "DicomWeb.OAuth.Enabled is false",
		`{"DicomWeb": {"OAuth": {"Enable": false, "Servers": [{"Name": "cut off"}]}}}`:     "DicomWeb.OAuth.Enabled is false",
		`{"DicomWebOAuth": {"Enabled": false}}`:                                            "DicomWebOAuth.Enabled is false",
		`{"Enabled": false, "Servers": []}`:                                                "Enabled is false",
		`{"DicomWeb": {"Enable": false, "OAuth": {"Enable": true}}, "Enable": "anyone's"}`: "",
	} {
		cfg := mustParse(t, text, Options{})
		if cfg.IdleReason != want || len(cfg.Servers) != 0 {
			t.Errorf("%s\nidle %q, want %q", text, cfg.IdleReason, want)
		}
		if _, err := Parse([]byte(text), Options{Sidecar: true}); want != "" && err == nil {
			t.Errorf("%s\nis idle, but a sidecar accepts it", text)
		}
	}
}

func TestParse_EnableIsASynonymOfEnabled(t *testing.T) {
	for text, idle := range map[string]bool{
		withServer(``, `"Enable": true, `):  false,
		withServer(``, `"Enable": false, `): true,
	} {
		if cfg := mustParse(t, text, Options{}); (cfg.IdleReason != "") != idle || warningsOf(cfg) != "" {
			t.Errorf("%s\nidle %q, warnings %q", text, cfg.IdleReason, warningsOf(cfg))
		}
	}
	cfg := mustParse(t, withServer(`"Enable": false, `, ``), Options{})
	if !slices.Equal(cfg.Disabled, []string{"pacs"}) {
		t.Errorf("a server that is off: %v", cfg.Disabled)
	}
}

func TestParse_DisabledServerMayLackItsSecrets(t *testing.T) {
	cfg := mustParse(t, withSection(`"Servers": [{"Name": "off", "Enabled": false, "Url": "", "ClientSecret": ""},
		{"Name": "on", `+minimalServer+`}]`), Options{})
	if len(cfg.Servers) != 1 || cfg.Servers[0].Name != "on" || !slices.Equal(cfg.Disabled, []string{"off"}) {
		t.Errorf("servers %v, disabled %v", cfg.Servers, cfg.Disabled)
	}
}

func TestParse_ServerKeys(t *testing.T) {
	cfg := mustParse(t, withServer(`"Scope": "a b", "Audience": "aud", "Resource": "res", "AuthStyle": "POST",
		"EndpointParams": {"one": "1", "two": ["a", "b"]}, "TokenRefreshBufferSeconds": 0.0, "VerifySSL": false,
		"ProviderType": "Keycloak", "ResilienceConfig": {"CircuitBreakerEnabled": true, "RetryMaxAttempts": 2}, `,
		`"ResilienceConfig": {"RetryMaxAttempts": 1, "RetryInitialDelay": 2.5}, `), Options{})
	s := cfg.Servers[0]
	if s.Scope != "a b" || s.Audience != "aud" || s.Resource != "res" || s.AuthStyle != "post" || s.RefreshBuffer != 5*time.Minute ||
		!s.VerifySSL.Skip || s.Provider != "keycloak" {
		t.Errorf("server %+v", s)
	}
	if got, want := s.EndpointParams.Values().Encode(), "one=1&two=a&two=b"; got != want {
		t.Errorf("parameters %v, want %v", got, want)
	}
	if r := s.Resilience; !r.CircuitBreakerEnabled || r.RetryMaxAttempts != 2 || r.RetryInitialDelay != 2500*time.Millisecond {
		t.Errorf("the server's resilience does not override the section's: %+v", r)
	}
}

func TestParse_ServerTokenBudgetOverridesTheSections(t *testing.T) {
	cfg := mustParse(t, withServer(`"TokenBudget": {"PerMonth": 500, "AtLimit": "Stop-Early-Refresh"}, `,
		`"TokenBudget": {"PerMonth": 1000, "PerDay": 40, "WarnPercent": 90}, `), Options{})
	if b := cfg.Servers[0].Budget; b != (Budget{PerDay: 40, PerMonth: 500, WarnPercent: 90, AtLimit: StopEarlyRefresh}) {
		t.Errorf("%+v", b)
	}
}

func TestParse_ResilienceTightensOnly(t *testing.T) {
	cfg := mustParse(t, withServer(`"ResilienceConfig": {"RetryMaxAttempts": 10, "RetryInitialDelay": 0}, `, ``), Options{})
	if r := cfg.Servers[0].Resilience; r.RetryMaxAttempts != 3 || r.RetryInitialDelay != 250*time.Millisecond {
		t.Errorf("loosened: %+v", r)
	}
	const want = `DicomWeb.OAuth.Servers[0] "pacs": ResilienceConfig.RetryMaxAttempts: found 10, but the built-in limit of 3 is used; change the value to that limit, or remove the setting
DicomWeb.OAuth.Servers[0] "pacs": ResilienceConfig.RetryInitialDelay: found 0s, but the built-in limit of 250ms is used; change the value to that limit, or remove the setting`
	if got := warningsOf(cfg); got != want {
		t.Errorf("warnings\n%s\nwant\n%s", got, want)
	}
}

func TestParse_DetectsTheProviderByDomainSuffix(t *testing.T) {
	for endpoint, want := range map[string]string{
		"https://login.microsoftonline.com/t/oauth2/token":                 "azure",
		"https://LOGIN.microsoftonline.com./t/oauth2/token":                "azure",
		"https://login.microsoftonline.com.evil.example/t/token":           "generic",
		"https://x.auth.eu-west-1.amazoncognito.com/oauth2/token":          "cognito",
		"https://notamazoncognito.com/token":                               "generic",
		"https://idp.lawsonhospital.org/token":                             "generic",
		"https://kc.example.com/realms/r/protocol/openid-connect/token":    "keycloak",
		"https://kc.example.com/auth/realms/r/protocol/openid-connect/tok": "keycloak",
	} {
		text := strings.Replace(withServer(``, ``), "https://idp.example.com/token", endpoint, 1)
		if got := mustParse(t, text, Options{}).Servers[0].Provider; got != want {
			t.Errorf("%s: %q, want %q", endpoint, got, want)
		}
	}
}

func TestParse_RedisShapes(t *testing.T) {
	const unsafe = "DicomWeb.OAuth.Redis: Redis is on another machine and is used without "
	const advice = "; protect it with SSL and Password"
	tests := []struct {
		name, section, network, addr, warning string
		tls                                   bool
	}{
		{"default", `"CacheBackend": "redis"`, "tcp", "localhost:6379", "", false},
		{"guide, option 1", `"CacheBackend": "redis", "Redis": {"Host": "redis.example.com", "Port": 6379, "DB": 0, "Password": "p", "Prefix": "orthanc:oauth:"}`, "tcp", "redis.example.com:6379", unsafe + "TLS" + advice, false},
		{"guide, Azure", `"CacheBackend": "redis", "Redis": {"Host": "c.redis.cache.windows.net", "Port": 6380, "DB": 0, "Password": "p", "SSL": true}`, "tcp", "c.redis.cache.windows.net:6380", "", true},
		{"guide, Memorystore", `"CacheBackend": "redis", "Redis": {"Host": "10.0.0.3", "Port": 6379, "DB": 0}`, "tcp", "10.0.0.3:6379", unsafe + "TLS or a password" + advice, false},
		{"socket", `"CacheBackend": "redis", "Redis": {"Host": "/run/redis.sock"}`, "unix", "/run/redis.sock", "", false},
		{"URL", `"CacheType": "redis", "RedisUrl": "rediss://u:p@r.example.com:7000/3"`, "tcp", "r.example.com:7000", "", true},
		{"URL of a socket", `"CacheType": "redis", "RedisUrl": "unix:///run/redis.sock?db=3"`, "unix", "/run/redis.sock", "", false},
		{"cluster, allowed", `"CacheBackend": "redis", "AllowInsecure": true, "Redis": {"Mode": "cluster", "Addrs": ["r:7000"]}`, "tcp", "r:7000", unsafe + "TLS or a password" + advice, false},
		{"cluster with a password", `"CacheBackend": "redis", "Redis": {"Mode": "cluster", "Addrs": ["r:7000"], "Password": "p"}`, "tcp", "r:7000", unsafe + "TLS" + advice, false},
		{"Sentinel with a password", `"CacheBackend": "redis", "Redis": {"Mode": "sentinel", "MasterName": "m", "Addrs": ["r:26379"], "Password": "p"}`, "tcp", "r:26379", unsafe + "TLS" + advice, false},
		{"cluster with TLS", `"CacheBackend": "redis", "Redis": {"Mode": "cluster", "Addrs": ["r:7000"], "SSL": true}`, "tcp", "r:7000", unsafe + "a password" + advice, true},
		{"newer key, allowed", `"CacheBackend": "redis", "AllowInsecure": true, "Redis": {"Host": "10.0.0.3", "ReadTimeoutMs": 500}`, "tcp", "10.0.0.3:6379", unsafe + "TLS or a password" + advice, false},
		{"newer key on loopback", `"CacheBackend": "redis", "Redis": {"Host": "127.0.0.1", "ReadTimeoutMs": 500}`, "tcp", "127.0.0.1:6379", "", false},
		{"open URL", `"CacheType": "redis", "RedisUrl": "redis://r.example.com:6379/3"`, "tcp", "r.example.com:6379", unsafe + "TLS or a password" + advice, false},
		{"IPv6", `"CacheBackend": "redis", "Redis": {"Host": "::1"}`, "tcp", "[::1]:6379", "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if tt.network == "unix" {
				testenv.SkipOnWindows(t, "the socket has a Unix path")
			}
			cfg := mustParse(t, withServer(``, tt.section+`, `), Options{})
			r := cfg.Redis
			if r.Network != tt.network || !slices.Equal(r.Addrs, []string{tt.addr}) || r.TLS != tt.tls {
				t.Errorf("redis %+v", r)
			}
			if got := toleratedRisks(t, cfg); got != tt.warning {
				t.Errorf("warning %q, want %q", got, tt.warning)
			}
			if strings.Contains(tt.section, "RedisUrl") && r.DB != 3 {
				t.Errorf("DB %d, want 3", r.DB)
			}
		})
	}
}

func TestParse_Gossip(t *testing.T) {
	cfg := mustParse(t, withServer(``, `"CacheBackend": "gossip", "Gossip": {"Name": "one", "BindPort": 0,
		"AdvertiseAddr": "10.0.0.1", "Peers": ["a", "b.example.com:7946", "[fd00::1]:7946", "10.0.0.2"],
		"SecretKey": "`+strings.Repeat("A", 43)+`=", "AllowedCIDRs": ["10.1.2.3/8"], "Profile": "WAN"}, `), Options{})
	g := cfg.Gossip
	if g.Name != "one" || g.BindAddr != "0.0.0.0" || g.BindPort != 0 || g.ClusterName != "default" || g.Profile != "wan" || g.Replicas != 3 || len(g.Peers) != 4 {
		t.Errorf("gossip %+v", g)
	}
	if want := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}; !slices.Equal(g.AllowedCIDRs, want) {
		t.Errorf("prefixes %v, want %v", g.AllowedCIDRs, want)
	}
	if keys, err := g.Secrets.Load(); err != nil || len(keys) != 1 || len(keys[0]) != 32 {
		t.Errorf("secrets %v, %v", keys, err)
	}
}

func TestParse_RateLimit(t *testing.T) {
	off := mustParse(t, withServer(``, ``), Options{})
	on := mustParse(t, withServer(``, `"RateLimitRequests": 100, "RateLimitWindowSeconds": 10, `), Options{})
	if (off.RateLimit != RateLimit{Window: time.Minute}) || (on.RateLimit != RateLimit{Requests: 100, Window: 10 * time.Second}) {
		t.Errorf("off %+v, on %+v", off.RateLimit, on.RateLimit)
	}
}

func TestParse_GossipWithoutAKey(t *testing.T) {
	loopback := mustParse(t, withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "127.0.0.1", "Peers": ["a"]}, `), Options{})
	if loopback.Gossip.Secrets.IsSet() || toleratedRisks(t, loopback) != "" || loopback.Gossip.Name == "" {
		t.Errorf("loopback: %+v, warnings %v", loopback.Gossip, loopback.Warnings)
	}
	open := mustParse(t, withServer(``, `"CacheBackend": "gossip", "AllowInsecure": true, "Gossip": {"Peers": ["a"]}, `), Options{})
	if got := toleratedRisks(t, open); !strings.Contains(got, "no gossip secret is set") {
		t.Errorf("warnings %q", got)
	}
}

func TestParse_Sidecar(t *testing.T) {
	users := writeFile(t, "users", "orthanc:hush\n")
	token := writeFile(t, "token", "hush\n")
	cfg := mustParse(t, withServer(``, `"UsersFile": "`+users+`", "AdminTokenFile": "`+token+`", `), Options{Sidecar: true})
	s := cfg.Sidecar
	if s.Listen != "127.0.0.1:8043" || s.AdminListen != "127.0.0.1:8044" || s.Users.Path() != users || s.ListenTLS.IsSet() {
		t.Errorf("sidecar %+v", s)
	}
	if secret, err := s.AdminToken.Load(); err != nil || secret.Reveal() != "hush" {
		t.Errorf("admin token: %v", err)
	}

	plugin := mustParse(t, withServer(``, `"Listen": 5, "UsersFile": "/nowhere", "Hosts": "pacs", "ListenTLS": false, "AdminListen": null, `), Options{})
	if len(plugin.Warnings) != 0 || plugin.Sidecar.Listen != "" {
		t.Errorf("the plugin reads the sidecar's keys: %v", plugin.Warnings)
	}
}

func TestParse_HostsAreNames(t *testing.T) {
	users := writeFile(t, "users", "orthanc:hush\n")
	with := func(hosts string) string {
		return withServer(``, `"UsersFile": "`+users+`", "AdminTokenFile": "`+users+`", "Hosts": `+hosts+`, `)
	}
	cfg := mustParse(t, with(`["Sidecar.Example.com.", "pacs"]`), Options{Sidecar: true})
	if got := cfg.Sidecar.Hosts; !slices.Equal(got, []string{"sidecar.example.com", "pacs"}) {
		t.Errorf("hosts %v", got)
	}
	for hosts, want := range map[string]string{
		`"pacs"`:            `Hosts: found "pacs"; allowed: an array of host names without port`,
		`["*.example.com"]`: `Hosts[0]: found "*.example.com"; allowed: a host name without a port or a wildcard`,
		`["a", "b:8043"]`:   `Hosts[1]: found "b:8043"; allowed: a host name without a port or a wildcard`,
		`[""]`:              `Hosts[0]: is empty; enter a value, or check that its ${VAR} is set`,
	} {
		_, err := Parse([]byte(with(hosts)), Options{Sidecar: true})
		if err == nil || err.Error() != "DicomWeb.OAuth."+want {
			t.Errorf("%s: got %v, want %s", hosts, err, want)
		}
	}
}

func TestParse_SidecarRefusesUnprotectedListeners(t *testing.T) {
	tests := []struct{ keys, want string }{
		{``, `DicomWeb.OAuth.UsersFile: is missing; set it to the path of a file that lists the users who may send DICOMweb requests (create each line with "orthanc-oauth hash-password NAME")
DicomWeb.OAuth.AdminTokenFile: is missing; set it to the path of a file that contains the bearer token for the admin routes`},
		{`"UsersFile": "", "AdminTokenFile": "/nowhere", `, `DicomWeb.OAuth.UsersFile: is empty; enter a value, or check that its ${VAR} is set
DicomWeb.OAuth.AdminTokenFile: file "/nowhere": no such file or directory`},
		{
			`"UsersFile": "@", "AdminTokenFile": "@", "Listen": ":8043", "AdminListen": "8044", `,
			`DicomWeb.OAuth.Listen: other machines can reach ":8043", so TLS is required; set ListenTLS, or set AllowInsecure to accept the risk
DicomWeb.OAuth.AdminListen: found "8044"; allowed: host:port`,
		},
		{
			`"UsersFile": "@", "AdminTokenFile": "@", "Listen": "127.0.0.1:8044", `,
			`DicomWeb.OAuth.AdminListen: found "127.0.0.1:8044", which Listen already uses; choose a different port`,
		},
		{
			`"UsersFile": "@", "AdminTokenFile": "@", "ListenTLS": {"CertFile": "@"}, `,
			`DicomWeb.OAuth.ListenTLS: CertFile and KeyFile must both be set, but one of them is missing or empty`,
		},
		{
			`"UsersFile": "@", "AdminTokenFile": "@", "ListenTLS": {"CertFile": "@", "KeyFile": "@"}, `,
			`DicomWeb.OAuth.ListenTLS: files "@" and "@" are not a matching certificate and unencrypted private key in PEM format`,
		},
	}
	file := writeFile(t, "secret", "hush")
	for _, tt := range tests {
		_, err := Parse([]byte(strings.ReplaceAll(withServer(``, tt.keys), "@", file)), Options{Sidecar: true})
		if want := strings.ReplaceAll(tt.want, "@", file); err == nil || err.Error() != want {
			t.Errorf("%s\ngot\n%v\nwant\n%s", tt.keys, err, want)
		}
	}
}

// Orthanc looks for its own files in the configuration's folder, and a service starts in a
// different working directory.
func TestParse_RelativeFilesAreFoundInTheConfigurationFolder(t *testing.T) {
	secret := filepath.Clean(writeFile(t, "secret", "0123456789012345678901234"))
	folder := filepath.Dir(secret)
	text := `{"HttpsCACertificates": "ca.pem", ` + withSection(`"Servers": {"pacs": {"Url": "https://d.example.com", "TokenEndpoint": "https://i.example.com/t",
		"ClientId": "c", "ClientSecretFile": "secret"}}`)[1:]
	elsewhere := false
	reads := func(from, wantSecret, wantCA string) {
		t.Helper()
		cfg := mustParse(t, text, Options{SourcePaths: []string{from}, OtherWorkingDir: elsewhere})
		if got := cfg.Servers[0].ClientSecret.Path(); got != wantSecret {
			t.Errorf("from %s: secret %q, want %q", from, got, wantSecret)
		}
		if got := cfg.Orthanc.HTTPSCACertificates; got != wantCA {
			t.Errorf("from %s: CA %q, want %q", from, got, wantCA)
		}
	}
	for _, from := range []string{folder, filepath.Join(folder, "orthanc.json")} {
		reads(from, secret, filepath.Join(folder, "ca.pem")) // the CA file may be created later
	}
	here := t.TempDir()
	t.Chdir(here)
	if err := os.WriteFile("secret", []byte("another-one-of-enough-letters"), 0o600); err != nil {
		t.Fatal(err)
	}
	reads(folder, "secret", filepath.Join(folder, "ca.pem"))
	elsewhere = true // as in the check command, which must find the file that an instance would use
	reads(folder, secret, filepath.Join(folder, "ca.pem"))
	cfg := mustParse(t, text, Options{SourcePaths: []string{t.TempDir()}, OtherWorkingDir: true})
	if want := `ClientSecretFile: file "secret" exists only in the current directory, but Orthanc will look for`; !strings.Contains(warningsOf(cfg), want) {
		t.Errorf("warnings %s, want %s", warningsOf(cfg), want)
	}
}

func TestParse_AdviceForAMisplacedServerNamesTheSectionInUse(t *testing.T) {
	cfg := mustParse(t, `{"DicomWeb": {"Servers": {"cloud": {"Url": "http://b/", "ClientId": "x"}}},
		"DicomWebOAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}`, Options{})
	if got := warningsOf(cfg); !strings.HasSuffix(got, "move the server to DicomWebOAuth.Servers") {
		t.Errorf("warnings\n%s", got)
	}
}

func TestParse_WarnsOfAnOAuthServerAmongOrthancsOwn(t *testing.T) {
	cfg := mustParse(t, `{"DicomWeb": {"Servers": {"own": ["http://a/"], "cloud": {"Url": "http://b/", "ClientId": "x"}},
		"OAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}}`, Options{})
	if got, want := warningsOf(cfg), `server "cloud" in DicomWeb.Servers has the OAuth setting "ClientId", which has no effect there; move the server to DicomWeb.OAuth.Servers`; got != want {
		t.Errorf("warnings\n%s", got)
	}
}

func TestParse_Orthanc(t *testing.T) {
	cfg := mustParse(t, `{"HttpProxy": "http://u:hush@proxy:3128", "HttpsVerifyPeers": false, "HttpsCACertificates": "/ca.pem", "JobsHistorySize": 0,
		"DicomWeb": {"Enable": false, "Root": "dw", "ServersInDatabase": true,
			"Servers": {"a": ["http://u:hush@a/", "u", "hush"], "pacs": {"Url": "http://localhost:8042/oauth-dicom-web/servers/pacs"}},
			"OAuth": {"Resend": true, "Servers": {"pacs": {`+minimalServer+`}}}}}`, Options{})
	want := Orthanc{
		DicomWebRoot: "/dw/", ServersInDatabase: true, HTTPSCACertificates: "/ca.pem",
		DicomWebServers: map[string]string{"a": "http://a/", "pacs": "http://localhost:8042/oauth-dicom-web/servers/pacs"},
		TakenOver:       map[string]string{},
		HTTPProxy:       cfg.Orthanc.HTTPProxy,
		HTTPPort:        "8042",
		Jobs:            JobSettings{Workers: 2},
	}
	if !reflect.DeepEqual(cfg.Orthanc, want) || cfg.Orthanc.HTTPProxy.Reveal() != "http://u:hush@proxy:3128" {
		t.Errorf("orthanc %+v", cfg.Orthanc)
	}
	const warnings = `DicomWeb.Enable: Orthanc's DICOMweb plugin is disabled, so the OAuth servers cannot be used; set this to true
DicomWeb.ServersInDatabase: Orthanc stores the plugin's local address and password in its database until it shuts down cleanly; set this to false unless you need it
JobsHistorySize: is 0, so Resend cannot see jobs that fail immediately; set it to 10 or more
DicomWeb.Servers: "pacs" is also an OAuth server, which replaces this entry; remove the entry
HttpsCACertificates: file "/ca.pem": no such file or directory; these servers cannot be used until you fix the file: pacs
HttpsVerifyPeers: is false, so certificates are not verified even if VerifySSL is true, and an attacker on the network can read tokens and images; set it to true, or set VerifySSL to the path of a CA file on these servers: pacs`
	if got := warningsOf(cfg); got != warnings {
		t.Errorf("warnings\n%s", got)
	}
}

func TestParse_SchemeAndPortOfTheWebPage(t *testing.T) {
	for root, want := range map[string]string{
		``:                              "", // Orthanc allows no remote access by default
		`"RemoteAccessAllowed": true, `: "http:8042",
		`"RemoteAccessAllowed": true, "HttpPort": 8043, "SslEnabled": true, `: "https:8043",
		`"RemoteAccessAllowed": true, "HttpServerEnabled": false, `:           "",
	} {
		if got := mustParse(t, `{`+root+`"DicomWeb": {"OAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}}`, Options{}).Orthanc.Page; got != want {
			t.Errorf("%s: %q, want %q", root, got, want)
		}
	}
}

func TestParse_InvalidHttpProxyWarnsWithoutShowingIt(t *testing.T) {
	for proxy, warned := range map[string]bool{`DOMAIN\\svc:100%@proxy:3128`: false, `http://u:canary@`: true, `ftp://u:canary@proxy`: true} {
		cfg := mustParse(t, `{"HttpProxy": "`+proxy+`", "DicomWeb": {"OAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}}`, Options{})
		if got := warningsOf(cfg); strings.Contains(got, "HttpProxy: is not a valid proxy address") != warned || strings.Contains(got, "canary") {
			t.Errorf("%s: warnings %s", proxy, got)
		}
	}
}

func TestRedacted_ParsesAgainToTheSame(t *testing.T) {
	first := mustParse(t, withServer(`"EndpointParams": {"a": ["x"]}, `, `"CacheType": "redis", "RedisUrl": "redis://127.0.0.1", "ConfigVersion": "1.0", `), Options{})
	text, err := json.Marshal(first.Redacted())
	if err != nil {
		t.Fatal(err)
	}
	second := mustParse(t, string(text), Options{})
	again, err := json.Marshal(second.Redacted())
	if err != nil {
		t.Fatal(err)
	}
	if string(text) != string(again) {
		t.Errorf("first\n%s\nthen\n%s", text, again)
	}
	if len(first.Warnings) < 3 {
		t.Errorf("the aliases did not warn: %s", warningsOf(first))
	}
}

func TestParse_WholeNumbersMayHaveAPoint(t *testing.T) {
	cfg := mustParse(t, withServer(`"TokenRefreshBufferSeconds": 6e1, `, `"Proxy": {"TimeoutSeconds": 60.0}, "ResilienceConfig": {"RetryMaxDelay": 2.50}, `), Options{})
	if s := cfg.Servers[0]; s.RefreshBuffer != time.Minute || cfg.Proxy.Timeout != time.Minute || s.Resilience.RetryMaxDelay != 2500*time.Millisecond {
		t.Errorf("server %+v, proxy %+v", s, cfg.Proxy)
	}
}

// writeKeyPair writes a self-signed certificate and its key, and returns their paths.
func writeKeyPair(t *testing.T) (cert, key string) {
	t.Helper()
	_, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true, DNSNames: []string{"oauth.pacs.example"},
	}
	return writeFile(t, "cert.pem", certtest.SelfSign(t, template, private)), writeFile(t, "key.pem", certtest.KeyPEM(t, private))
}

func TestParse_CertificateFiles(t *testing.T) {
	cert, key := writeKeyPair(t)
	files := `"CertFile": "` + cert + `", "KeyFile": "` + key + `"`
	users := writeFile(t, "users", strings.Repeat("x", 100<<10))
	cfg := mustParse(t, withServer(`"VerifySSL": "`+cert+`", `, `"CacheBackend": "gossip",
		"Gossip": {"SecretKeys": ["`+strings.Repeat("A", 43)+`"], "Peers": ["a"], "TLS": {"CAFile": "`+cert+`", "PeerName": "oauth.pacs.example", `+files+`}},
		"Listen": ":8043", "ListenTLS": {`+files+`}, "UsersFile": "`+users+`", "AdminTokenFile": "`+writeFile(t, "token", "x")+`", `), Options{Sidecar: true})
	if cfg.Servers[0].VerifySSL.CAFile != cert || (cfg.Gossip.TLS != PeerTLS{cert, cert, key, "oauth.pacs.example"}) || (cfg.Sidecar.ListenTLS != TLSFiles{cert, key}) {
		t.Errorf("files %+v %+v %+v", cfg.Servers[0].VerifySSL, cfg.Gossip.TLS, cfg.Sidecar.ListenTLS)
	}
	redis := mustParse(t, withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "r.example.com", "SSL": true, "CAFile": "`+cert+`", `+files+`}, `), Options{})
	if r := redis.Redis; r.CAFile != cert || r.CertFile != cert || r.KeyFile != key || toleratedRisks(t, redis) != "" {
		t.Errorf("redis %+v, warnings %v", r, redis.Warnings)
	}
}

func TestParse_WrongCertificateFiles(t *testing.T) {
	cert, key := writeKeyPair(t)
	for keys, want := range map[string]string{
		`"VerifySSL": "` + key + `"`: `VerifySSL: file "` + key + `" contains no PEM certificate`,
	} {
		_, err := Parse([]byte(withServer(keys+`, `, ``)), Options{})
		if err == nil || err.Error() != `DicomWeb.OAuth.Servers[0] "pacs": `+want {
			t.Errorf("got\n%v\nwant\n%s", err, want)
		}
	}
	for files, want := range map[string]string{
		`"CertFile": "` + cert + `", "KeyFile": "` + cert + `"`: `: files "` + cert + `" and "` + cert + `" are not a matching certificate and unencrypted private key in PEM format`,
		`"CertFile": "/nowhere", "KeyFile": "` + key + `"`:      `.CertFile: file "/nowhere": no such file or directory`,
		`"CertFile": "` + cert + `", "KeyFile": "/nowhere"`:     `.KeyFile: file "/nowhere": no such file or directory`,
	} {
		_, err := Parse([]byte(withServer(``, `"CacheBackend": "redis", "Redis": {"SSL": true, `+files+`}, `)), Options{})
		if err == nil || err.Error() != `DicomWeb.OAuth.Redis`+want {
			t.Errorf("got\n%v\nwant\n%s", err, want)
		}
	}
}

func TestParse_PeerNameIsRequiredAndMustMatchOwnCertificate(t *testing.T) {
	cert, key := writeKeyPair(t)
	gossip := func(name, more string) string {
		return withServer(``, `"CacheBackend": "gossip", `+more+`"Gossip": {"BindAddr": "::1", "Peers": ["a"],
			"TLS": {"CAFile": "`+cert+`", "CertFile": "`+cert+`", "KeyFile": "`+key+`"`+name+`}}, `)
	}
	const at = `DicomWeb.OAuth.Gossip.TLS.`
	for name, want := range map[string]string{
		``:                                     at + `PeerName: is missing, so any machine with a certificate from this CA passes the TLS check; set it to a DNS name that the certificates of all instances contain, or to a pattern such as *.oauth.example.org`,
		`, "PeerName": "10.0.0.1"`:             at + `PeerName: found "10.0.0.1"; allowed: a DNS name, or a pattern such as *.oauth.example.org`,
		`, "PeerName": "other.pacs.example"`:   at + `CertFile: certificate "` + cert + `" does not contain the DNS name "other.pacs.example" that PeerName requires; reissue the certificate with that name`,
		`, "PeerName": "*.oauth.pacs.example"`: at + `CertFile: certificate "` + cert + `" does not contain the DNS name "*.oauth.pacs.example" that PeerName requires; reissue the certificate with that name`,
	} {
		if _, err := Parse([]byte(gossip(name, "")), Options{}); err == nil || err.Error() != want {
			t.Errorf("with %s\n%v\nwant\n%s", name, err, want)
		}
	}
	for _, name := range []string{`, "PeerName": "*.pacs.example"`, `, "PeerName": "OAuth.Pacs.example"`} {
		mustParse(t, gossip(name, ""), Options{})
	}
	open := mustParse(t, gossip("", `"AllowInsecure": true, `), Options{})
	if got := toleratedRisks(t, open); !strings.Contains(got, "PeerName is not set") {
		t.Errorf("warnings %q", got)
	}
}

func TestProxy_WarnsIfReplayBytesExceedsItsShare(t *testing.T) {
	const at = "DicomWeb.OAuth.Proxy.ReplayBytes: only "
	for keys, want := range map[string]string{
		``: "", `"ReplayBytes": 0`: "", `"ReplayBytes": 3145728, "ReplayTotalBytes": 3145728`: "", `"ReplayBytes": 11184810`: "",
		`"ReplayBytes": 11184811`:                             at + "11184810 bytes are used, because one upload may use at most a sixth of ReplayTotalBytes; raise ReplayTotalBytes to 67108866",
		`"ReplayBytes": 4194304, "ReplayTotalBytes": 4194304`: at + "3145728 bytes are used, because one upload may use at most a sixth of ReplayTotalBytes; raise ReplayTotalBytes to 25165824",
	} {
		if got := warningsOf(mustParse(t, withServer(``, `"Proxy": {`+keys+`}, `), Options{})); got != want {
			t.Errorf("%s: got %q, want %q", keys, got, want)
		}
	}
}

// The configuration has two leftovers of the Python plugin: DICOMweb servers that point back to
// this Orthanc, and the plugin's script.
func TestParse_TakesOverFromThePythonPlugin(t *testing.T) {
	const route = `/oauth-dicom-web/servers/`
	cfg := mustParse(t, `{"HttpPort": 8043, "PythonScript": "/etc/orthanc/dicomweb_oauth_plugin.py", "Plugins": ["/x/ours.so"], "DicomWeb": {"Servers": {
		"old name": ["http://localhost:8043`+route+`pacs", "u", "p"],
		"slash": {"Url": "http://127.0.0.1:8043`+route+`pacs/"},
		"another Orthanc": ["http://localhost:8042`+route+`pacs"],
		"another machine": ["http://orthanc:8043`+route+`pacs"],
		"nobody": ["http://localhost:8043`+route+`gone"],
		"apart": ["https://pacs.example/"]}},
		"DicomWebOAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}`, Options{})
	if want := map[string]string{"old name": "pacs", "slash": "pacs"}; !maps.Equal(cfg.Orthanc.TakenOver, want) {
		t.Errorf("taken over: %v", cfg.Orthanc.TakenOver)
	}
	const warnings = `DicomWeb.Servers: "old name" points to the former Python plugin, so its requests now go directly to the OAuth server "pacs" (these options of the entry are ignored: "Password", "Username")
DicomWeb.Servers: "slash" points to the former Python plugin, so its requests now go directly to the OAuth server "pacs"
PythonScript: loads dicomweb_oauth_plugin.py, the Python plugin that orthanc-oauth replaces; remove it, and remove orthanc-python too if no other script needs it`
	if got := warningsOf(cfg); got != warnings {
		t.Errorf("warnings\n%s", got)
	}
}

func TestParse_FindsTheSyntaxErrorInAContainersVariable(t *testing.T) {
	const variable = `"{\"pacs\":\n {\"ClientSecret\": \"hidden\",}}"`
	for _, text := range []string{withSection(`"Servers": ` + variable), withSection(`"Redis": ` + variable), `{"DicomWebOAuth": ` + variable + `}`} {
		_, err := Parse([]byte(text), Options{})
		if err == nil || !strings.Contains(err.Error(), "syntax error in its line 2, column 28") || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
