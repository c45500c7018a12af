package config

import (
	"strings"
	"testing"
)

// toleratedRisks returns the warnings about unprotected connections. None of them may degrade the status,
// or an outage could not be told from the normal state.
func toleratedRisks(t *testing.T, cfg *Config) string {
	t.Helper()
	if len(cfg.Degraded) > 0 {
		t.Errorf("these warnings degrade the status: %q", cfg.Degraded)
	}
	var risks []string
	for _, w := range cfg.Warnings {
		if w.Unsafe && !w.isAboutContent {
			risks = append(risks, w.String())
		}
	}
	return strings.Join(risks, "\n")
}

func TestParse_ProviderOverPlainHTTP(t *testing.T) {
	const (
		allow    = `"AllowInsecure": true, `
		offer    = "set AllowInsecure"
		onlyTLS  = "only https for a cloud's identity provider"
		keycloak = "http://keycloak:8080/realms/hospital"
	)
	for _, tt := range []struct{ section, keys, wantErr, wantWarning string }{
		{"", `"TokenEndpoint": "` + keycloak + `/token"`, "TokenEndpoint: the URL uses http", ""},
		{"", `"Issuer": "` + keycloak + `"`, offer, ""},
		{allow, `"TokenEndpoint": "` + keycloak + `/token"`, "", "TokenEndpoint: the URL uses http"},
		{allow, `"TokenEndpoint": "http://my_idp/token"`, "", "TokenEndpoint: the URL uses http"},
		{allow, `"Issuer": "` + keycloak + `"`, "", "Issuer: the URL uses http"},
		{allow, `"FhirBase": "http://ehr/fhir"`, "", "FhirBase: the URL uses http"},
		{allow, `"TokenEndpoint": "http://127.0.0.1/token"`, "", ""},
		{allow, `"TokenEndpoint": "https://keycloak/token"`, "", ""},
		{allow, `"TokenEndpoint": "http://login.microsoftonline.com/t/oauth2/token"`, onlyTLS, ""},
		{allow, `"Issuer": "http://cognito-idp.eu-west-1.amazonaws.com/pool"`, onlyTLS, ""},
		{allow, `"TokenEndpoint": "http://idp/token", "ProviderType": "azure"`, onlyTLS, ""},
		{allow, `"TenantId": "hospital.example.org", "AuthorityHost": "http://idp", "Scope": "a/.default"`, "an absolute https URL", ""},
	} {
		text := withSection(tt.section + `"Servers": {"a": {"Url": "https://archive/", "ClientId": "c", "ClientSecret": "s", ` + tt.keys + `}}`)
		cfg, err := Parse([]byte(text), Options{})
		if tt.wantErr != "" || err != nil {
			if err == nil || tt.wantErr == "" || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("%s%s: got error %v, want %q", tt.section, tt.keys, err, tt.wantErr)
			}
			continue
		}
		risks, isPlain := toleratedRisks(t, cfg), tt.wantWarning != ""
		if !strings.Contains(risks, tt.wantWarning) || (risks != "") != isPlain || cfg.Servers[0].PlainProvider != isPlain {
			t.Errorf("%s%s: got warnings %q and PlainProvider %v, want %q", tt.section, tt.keys, risks, cfg.Servers[0].PlainProvider, tt.wantWarning)
		}
	}
}

func TestParse_NamesTheProxyThatCanReadTheCredentials(t *testing.T) {
	const proxy = "http://user:hunter2@proxy.example:3128"
	for name, tt := range map[string]struct {
		orthanc string
		env     []string
		isNamed bool
	}{
		"http_proxy":        {"", []string{"http_proxy", proxy}, true},
		"all_proxy":         {"", []string{"all_proxy", "socks5://proxy.example:3128"}, true},
		"HttpProxy":         {`"HttpProxy": "` + proxy + `", `, nil, true},
		"no_proxy":          {"", []string{"http_proxy", proxy, "no_proxy", "keycloak"}, false},
		"only for https":    {"", []string{"https_proxy", proxy}, false},
		"ignored, capitals": {"", []string{"HTTP_PROXY", proxy}, false},
	} {
		text := `{` + tt.orthanc + `"DicomWebOAuth": {"AllowInsecure": true, "Servers": {"a": {"Url": "https://archive/", "ClientId": "c", "ClientSecret": "s",
			"TokenEndpoint": "http://keycloak:8080/token"}}}}`
		cfg, err := Parse([]byte(text), Options{Getenv: fakeEnv(tt.env...)})
		if err != nil {
			t.Fatal(err)
		}
		risks := toleratedRisks(t, cfg)
		isNamed := strings.Contains(risks, "proxy.example:3128") && strings.Contains(risks, "no_proxy")
		if isNamed != tt.isNamed || strings.Count(risks, "the URL uses http") != 1 || strings.Contains(risks, "hunter2") {
			t.Errorf("%s: got warnings %q", name, risks)
		}
	}
}
