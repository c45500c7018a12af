package config

import (
	"strings"
	"testing"
)

func TestParse_NamesTheArchivesThatOrthancLeavesUnverified(t *testing.T) {
	const client = `"TokenEndpoint": "https://idp.example.com/token", "ClientId": "c", "ClientSecret": "a-secret-of-more-than-20-characters"`
	const servers = `"DicomWebOAuth": {"Servers": {
		"default":  {"Url": "https://a.example.com/", ` + client + `},
		"explicit": {"Url": "HTTPS://b.example.com/", "VerifySSL": true, ` + client + `},
		"off":      {"Url": "https://c.example.com/", "VerifySSL": false, ` + client + `},
		"plain":    {"Url": "http://127.0.0.1/", ` + client + `},
		"disabled": {"Url": "https://d.example.com/", "Enabled": false, ` + client + `}}}}`
	cfg := mustParse(t, `{"HttpsVerifyPeers": false, `+servers, Options{})
	if got := warningsOf(cfg); !strings.HasSuffix(got, "on these servers: default, explicit") || len(cfg.Degraded) > 0 {
		t.Errorf("the warnings are %s, and these degrade the status: %v", got, cfg.Degraded)
	}
	if got := warningsOf(mustParse(t, "{"+servers, Options{})); strings.Contains(got, "HttpsVerifyPeers") {
		t.Errorf("without the setting, the warnings are %s", got)
	}
}
