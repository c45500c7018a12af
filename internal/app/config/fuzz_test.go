package config

import (
	"encoding/json"
	"strings"
	"testing"
)

// FuzzParse checks that Parse never panics, and that it either accepts a configuration completely
// or refuses it with a message.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		``, `{}`, `[]`, `{"Servers": null}`, `{"Servers": {"a": null}}`, "{//\n}", `{"a": 1,}`,
		withServer(``, ``),
		withServer(`"VerifySSL": "/", "EndpointParams": {"a": ["b"]}, "ResilienceConfig": {}, `, `"CacheType": "redis", "RedisUrl": "unix:///x?db=1", `),
		withServer(``, `"CacheBackend": "redis", "Redis": {"Mode": "sentinel", "Addrs": ["a:1"], "MasterName": "m"}, `),
		withServer(``, `"CacheBackend": "gossip", "Gossip": {"Peers": ["[::1]:1"], "SecretKeys": ["x"]}, `),
		`{"DicomWebOAuth": {"ConfigVersion": "1.0", "Enabled": false, "Servers": [{"Name": "${A:-b}"}]}, "LogLevel": "default"}`,
		`{"dicomweb": {"Oauth": {"servers": {"a": {"NAME": 1, "scope": 18446744073709551616, "SCOPE": 1.5, "httpHeaders": {"a": -0, "A": 2}}}, "configversion": 2.0, "tokenBudget": {"perday": 1e3}}}}`,
	} {
		f.Add([]byte(seed), true)
		f.Add([]byte(seed), false)
	}
	f.Fuzz(func(t *testing.T, text []byte, sidecar bool) {
		if strings.Contains(string(text), "/dev/") || strings.Contains(string(text), "/proc/") {
			return // a configuration may name any file, but the fuzzer should not read these
		}
		cfg, err := Parse(text, Options{Sidecar: sidecar, Expand: sidecar, Getenv: fakeEnv("A", "value")})
		switch {
		case err != nil && err.Error() == "":
			t.Errorf("error %q", err)
		case err == nil:
			if _, err := json.Marshal(cfg.Redacted()); err != nil {
				t.Errorf("the effective configuration does not encode: %v", err)
			}
		}
	})
}
