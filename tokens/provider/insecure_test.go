package provider

import (
	"strings"
	"testing"
)

func TestAllowInsecure_AllowsOnlyAnOwnProvider(t *testing.T) {
	for endpoint, isOwn := range map[string]bool{
		"http://keycloak:8080/token":                              true,
		"http://internal-idp-1.eu-west-1.elb.amazonaws.com/token": true,
		"http://notgoogleapis.com/token":                          true,
		"http://LOGIN.microsoftonline.com./tenant/oauth2/token":   false,
		"http://hospital.b2clogin.com/token":                      false,
		"http://pool.auth.eu-west-1.amazoncognito.com/token":      false,
		"http://oauth2.googleapis.com/token":                      false,
		"ftp://keycloak/token":                                    false,
	} {
		cfg := Config{TokenEndpoint: endpoint, ClientID: "c", ClientSecret: NewSecret("s")}
		_, err := NewClientCredentials(cfg)
		if err == nil || strings.Contains(err.Error(), "AllowInsecure") != isOwn {
			t.Errorf("%s without AllowInsecure: %v", endpoint, err)
		}
		cfg.AllowInsecure = true
		if _, err := NewClientCredentials(cfg); (err == nil) != isOwn {
			t.Errorf("%s with AllowInsecure: %v", endpoint, err)
		}
	}
}

func TestAllowInsecure_DiscoveryNeverLowersTheProtection(t *testing.T) {
	for _, tt := range []struct {
		issuer, endpoint string
		isUsable         bool
	}{
		{"http://keycloak:8080", "http://keycloak:8080/token", true},
		{"http://keycloak:8080", "https://login.example.org/token", true},
		{"http://keycloak:8080", "http://login.microsoftonline.com/token", false},
		{"https://login.example.org", "http://keycloak:8080/token", false},
		{"https://login.example.org", "http://127.0.0.1/token", false},
		{"http://127.0.0.1", "http://keycloak:8080/token", false},
	} {
		discovery, err := NewDiscovery(DiscoveryConfig{Issuer: tt.issuer, AllowInsecure: true})
		if err != nil {
			t.Fatal(err)
		}
		_, err = discovery.source.parseDocument([]byte(`{"issuer":"`+tt.issuer+`","token_endpoint":"`+tt.endpoint+`"}`), false)
		if (err == nil) != tt.isUsable {
			t.Errorf("from %s to %s: %v", tt.issuer, tt.endpoint, err)
		}
	}
}
