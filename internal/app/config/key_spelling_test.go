package config

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
)

// Keys arrive in varying case, both from people and from the start-up program of the Orthanc team's
// Docker images, which derives them from environment variables.
func TestParse_AcceptsKeysInAnyCase(t *testing.T) {
	const text = `{"DicomWeb": {"Oauth": {"cacheBackend": "redis", "REDIS": {"Db": 3, "Ssl": true, "ServerName": "r"},
		"Servers": {"myPacs": {"URL": "https://dicom.example.com/v2/", "tokenendpoint": "https://idp.example.com/token",
		"ClientID": "orthanc", "clientsecret": "a-secret-of-more-than-20-characters", "VerifySsl": false,
		"endpointParams": {"camelCase": "A"}, "httpheaders": {"x-KEY": "B"}}}}}}`
	cfg := mustParse(t, text, Options{})
	s := cfg.Servers[0]
	if cfg.Backend != BackendRedis || cfg.Redis.DB != 3 || s.Name != "myPacs" || s.ClientID != "orthanc" {
		t.Errorf("%+v", cfg)
	}
	if s.EndpointParams.Values().Get("camelCase") != "A" {
		t.Errorf("parameters %v: their names are the provider's", s.EndpointParams.Values())
	}
	if strings.Contains(warningsOf(cfg), "spelling") {
		t.Errorf("warnings %s", warningsOf(cfg))
	}
	for _, section := range []string{"dicomweboauth", "DicomWebOauth"} {
		if cfg := mustParse(t, `{"`+section+`": {"servers": [{"name": "Pacs", `+minimalServer+`}]}}`, Options{}); len(cfg.Servers) != 1 || cfg.Servers[0].Name != "Pacs" {
			t.Errorf("%s: %+v", section, cfg.Servers)
		}
	}
}

// A legacy key causes the same warning regardless of its case.
func TestParse_WarnsOfAnOldSpellingInAnyCase(t *testing.T) {
	const want = `DicomWeb.OAuth.CacheType: is an old name; rename it to "CacheBackend"`
	if got := warningsOf(mustParse(t, withServer("", `"cachetype": "memory", "logfile": "/x", "enable": true, `), Options{})); !strings.Contains(got, want) {
		t.Errorf("warnings %q, want %q", got, want)
	}
}

// The Orthanc team's Docker images turn an all-digit client id or secret into a number.
func TestParse_AcceptsANumberForAString(t *testing.T) {
	for text, want := range map[string]string{
		"5": "5", "9007199254740993": "9007199254740993", "18446744073709551615": "18446744073709551615", "-12": "-12",
	} {
		cfg := mustParse(t, withServer(`"Scope": `+text+`, "EndpointParams": {"a": [`+text+`], "b": `+text+`}, `, `"ConfigVersion": 2.0, `), Options{})
		s := cfg.Servers[0]
		if got := (url.Values{"a": {want}, "b": {want}}).Encode(); s.Scope != want || s.EndpointParams.Values().Encode() != got {
			t.Errorf("%s: scope %q, parameters %v", text, s.Scope, s.EndpointParams.Values())
		}
	}
}

// Keys are case-insensitive, so two keys that differ only in case could not be told apart.
func TestSchema_KeysDifferInMoreThanCase(t *testing.T) {
	for _, p := range []*schemaProperty{sectionSchema, serverSchema, sectionSchema.Properties["Redis"], sectionSchema.Properties["Gossip"]} {
		seen := map[string]string{}
		for _, key := range knownKeys(p) {
			if other, twice := seen[strings.ToLower(key)]; twice && other != key {
				t.Errorf("%q and %q", key, other)
			}
			seen[strings.ToLower(key)] = key
		}
	}
}

func TestNormalizeInteger(t *testing.T) {
	for text, want := range map[json.Number]json.Number{"6379.0": "6379", "1e3": "1000", "1.5": "1.5", "7": "7", "1e300": "1e300"} {
		if got := normalizeInteger(text); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// In a server, these keys would be valid. They could disable it, cut off its uploads or end its certificate check.
func TestUnknownKey_GeneralWordIsNotSentToAServer(t *testing.T) {
	objects := sectionSchema.Properties
	for name, p := range map[string]*schemaProperty{
		"Redis": objects["Redis"], "Gossip": objects["Gossip"], "Gossip.TLS": objects["Gossip"].Properties["TLS"], "ListenTLS": objects["ListenTLS"],
		"Proxy": objects["Proxy"],
	} {
		for _, key := range []string{"VerifySSL", "Timeout", "Enabled", "Url", "Name", "Mode", "Region", "LegacyTLS", "CertificateFile", "PrivateKeyPassword"} {
			if got := unknownKeyMessage(p, key, nil); strings.Contains(got, "; move it") {
				t.Errorf("%s: %s", name, got)
			}
		}
		for _, key := range []string{"TokenEndpoint", "ClientSecret", "Forward"} {
			if got := unknownKeyMessage(p, key, nil); !strings.HasSuffix(got, "; move it into an entry of Servers") {
				t.Errorf("%s: %s", name, got)
			}
		}
	}
}

func TestUnknownKey_IsNotSentWhereItHasNoEffect(t *testing.T) {
	objects := sectionSchema.Properties
	connections := []string{"Redis", "Gossip", "Proxy", "ListenTLS"}
	for _, from := range connections {
		for _, other := range connections {
			for key := range objects[other].Properties {
				if got := unknownKeyMessage(objects[from], key, nil); other != from && strings.Contains(got, "move it into "+other) {
					t.Errorf("%s: %s", from, got)
				}
			}
		}
		for key, setting := range objects {
			got := unknownKeyMessage(objects[from], key, nil)
			if setting.Sidecar && strings.Contains(got, "move it") && !strings.Contains(got, "sidecar") {
				t.Errorf("%s: %s", from, got)
			}
		}
	}
}

func TestUnknownKey_NamesTheSettingForThePurpose(t *testing.T) {
	for setting, want := range map[string]string{
		`"Redis": {"VerifySSL": false}`:           "Redis.CAFile",
		`"Redis": {"timeout": 5}`:                 "Redis.ReadTimeoutMs",
		`"Redis": {"TimeoutSeconds": 5}`:          "Redis.ReadTimeoutMs",
		`"Redis": {"CertificateFile": "a"}`:       "Redis.CertFile",
		`"Redis": {"ManagedIdentity": true}`:      "Redis.IdentityOf",
		`"Redis": {"Servers": ["a"]}`:             "Redis.Host",
		`"Redis": {"Peers": ["a"]}`:               "Redis.Addrs",
		`"Gossip": {"Listen": "a"}`:               "Gossip.BindAddr",
		`"Gossip": {"Servers": ["a"]}`:            "Gossip.Peers",
		`"Gossip": {"Hosts": ["a"]}`:              "Gossip.Peers",
		`"Gossip": {"ListenTLS": {}}`:             "Gossip.TLS",
		`"Gossip": {"TLS": {"Peers": ["a"]}}`:     "move it into Gossip",
		`"Gossip": {"Url": "a"}`:                  "Gossip.Peers",
		`"Gossip": {"Timeout": 5}`:                "Gossip.Profile",
		`"Gossip": {"PrivateKeyFile": "a"}`:       "Gossip.TLS.KeyFile",
		`"Gossip": {"TLS": {"VerifySSL": false}}`: "Gossip.TLS.CAFile",
		`"Proxy": {"Url": "a"}`:                   "HttpProxy",
		`"Proxy": {"Timeout": 5}`:                 "Proxy.TimeoutSeconds",
		`"VerifySSL": false`:                      "an entry of Servers",
	} {
		_, err := ParseFiles([]File{{Text: []byte(withServer("", setting+", "))}}, Options{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error that names %s", setting, err, want)
		}
	}
}
