package provider

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/logtest"
)

func TestSecretsAreRedactedInAllFormats(t *testing.T) {
	const canary = "canary-secret"
	type holder struct {
		Public Secret
		hidden Secret
	}
	s := NewSecret(canary)
	r, _ := parseTokenResponse([]byte(`{"access_token":"`+canary+`"}`), time.Time{}, DefaultAssumedLifetime)
	cfg := Config{
		TokenEndpoint: "https://idp.example", ClientID: "id", ClientSecret: s,
		EndpointParams: url.Values{"client_assertion": {canary}},
	}
	c, err := NewClientCredentials(cfg)
	if err != nil {
		t.Fatal(err)
	}
	res, err := NewResilient(c, ResilienceConfig{})
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range []any{s, &s, holder{s, s}, &holder{s, s}, []Secret{s}, map[string]Secret{"k": s}, r, &r, c, res, cfg, &cfg, struct{ c Fetcher }{c}} {
		out := logtest.RenderAllFormats(v)
		if strings.Contains(out, canary) || strings.Contains(out, fmt.Sprintf("%x", canary)) {
			t.Errorf("%T shows its secret:\n%s", v, out)
		}
	}
	if s.Reveal() != canary || s.IsZero() || !(Secret{}).IsZero() || (Secret{}).Reveal() != "" {
		t.Error("Reveal does not return the secret")
	}
}

func TestCodes(t *testing.T) {
	for code, want := range map[Code]string{
		CodeAcquisition: "AUTHENTICATION", CodeExpired: "AUTHENTICATION",
		CodeRefreshDue: "AUTHENTICATION", CodeResponse: "AUTHENTICATION",
		CodeTimeout: "NETWORK", CodeConnection: "NETWORK", CodeTLS: "NETWORK",
		CodeCredentials: "AUTHORIZATION", CodeScope: "AUTHORIZATION",
		CodeUnavailable: "AUTHORIZATION", CodeInternal: "INTERNAL",
		CodeConfigInvalid: "CONFIGURATION",
	} {
		if got := code.Category(); got != want {
			t.Errorf("%s: %s, want %s", code, got, want)
		}
	}
}
