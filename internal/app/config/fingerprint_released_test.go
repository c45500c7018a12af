package config

import (
	"cmp"
	"maps"
	"testing"
)

// Operators compare fingerprints across an upgrade, so an unchanged file must keep the fingerprint
// that commit db827ff gives it.
func TestFingerprint_MatchesTheLastRelease(t *testing.T) {
	const (
		archive = `"Url": "https://dicom.example.com/"`
		client  = `"ClientId": "orthanc", "ClientSecret": "canary-0123456789-canary"`
		server  = archive + `, "TokenEndpoint": "https://idp.example.com/token", ` + client
		servers = `"Servers": {"pacs": {` + server + `}}`
	)
	for _, c := range []struct {
		name, want, section string
	}{
		{name: "defaults", want: "e25dfc62", section: servers},
		{name: "server list", want: "17a89ac7", section: `"Servers": [{"Name": "b", ` + server + `}, {"Name": "a", "Scope": "dicom", ` + server + `}]`},
		{name: "gossip", want: "a8ab6290", section: servers + `, "CacheBackend": "gossip", "Gossip": {"Peers": ["b"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}`},
		{name: "redis", want: "056d4c1a", section: servers + `, "CacheBackend": "redis", "Redis": {"Host": "redis.example.com"}`},
		{name: "limits", want: "ff229b49", section: `"Resend": true, "Proxy": {"TimeoutSeconds": 90}, "Servers": {"pacs": {"Timeout": 30, "HttpHeaders": {"X-Site": "a"}, ` + server + `}}`},
		{name: "azure", want: "1c54b637", section: `"Servers": {"pacs": {"Url": "https://w-d.dicom.azurehealthcareapis.com/v2/", "TenantId": "hospital.onmicrosoft.com", ` + client + `}}`},
		{name: "managed identity", want: "c2e0fcc5", section: `"Servers": {"pacs": {"Url": "https://w-d.dicom.azurehealthcareapis.com/v2/", "ProviderType": "azuremanagedidentity"}}`},
		{name: "smart", want: "a3308fd7", section: `"Servers": {"pacs": {` + archive + `, "FhirBase": "https://fhir.example.com/", "Scope": "system/*.rs", ` + client + `}}`},
		{name: "file shared with a sidecar", want: "4484cd81", section: `"Listen": "127.0.0.1:8043", "Servers": {"pacs": {"Timeout": 30, ` + server + `}}`},
	} {
		conf, err := Parse([]byte(`{"DicomWebOAuth": {`+c.section+`}}`), Options{})
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
		} else if got := conf.Fingerprint(); got != c.want {
			cause := cmp.Or(findAddedSetting(conf, conf.effective, c.want), "a changed default, or several new ones")
			t.Fatalf("%s: the fingerprint has changed from %s to %s because of %s.\n%s", c.name, c.want, got, cause, fingerprintAdvice)
		}
	}
}

const fingerprintAdvice = `During an upgrade, instances with the same file would seem to have different settings.
In schema.json, give a new setting "x-default" instead of "default", and apply its default in Go.
Do not change the expected values. See "Add a setting" in docs/design/architecture.md.`

// findAddedSetting names the setting without which conf has the fingerprint want, or returns "". It
// searches tree, which is a part of conf.effective.
func findAddedSetting(conf *Config, tree any, want string) (found string) {
	switch node := tree.(type) {
	case []any:
		for _, child := range node {
			found = cmp.Or(found, findAddedSetting(conf, child, want))
		}
	case map[string]any:
		for key, child := range maps.Clone(node) {
			delete(node, key)
			isCause := conf.Fingerprint() == want
			node[key] = child
			if isCause {
				return "the new setting " + key
			}
			found = cmp.Or(found, findAddedSetting(conf, child, want))
		}
	}
	return found
}
