package proxy

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/util/jwt"
)

// adviceAfter returns the advice for an archive that responds with a status to a token of this issuer.
func adviceAfter(t *testing.T, status int, issuer string) string {
	t.Helper()
	jwtPrefix := "h." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"iss": %q}`, issuer)) + ".s"
	r := newFixtureOn(t, fixtureEnv{tokenPrefix: jwtPrefix}, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "https://login.example/sign-in")
		w.WriteHeader(status)
	}, nil)
	_, body := r.get("/pacs/studies")
	return strings.Join(parseErrorBody(t, body).Troubleshooting, "; ")
}

func TestRejection_NamesKeycloaksMapperAndRoles(t *testing.T) {
	for status, parts := range map[int][]string{
		http.StatusUnauthorized: {"Audience mapper", "Service account roles", "issuer", "Full scope allowed"},
		http.StatusForbidden:    {"Service account roles", "Full scope allowed"},
		http.StatusFound:        {"Audience mapper"},
	} {
		for _, issuer := range []string{"https://keycloak.example/realms/hospital", "https://keycloak.example/auth/realms/hospital"} {
			advice := adviceAfter(t, status, issuer)
			for _, part := range parts {
				if !strings.Contains(advice, part) {
					t.Errorf("%d, %s: %q lacks %q", status, issuer, advice, part)
				}
			}
			if strings.Contains(advice, "Resource") || strings.Contains(advice, "Azure") {
				t.Errorf("%d, %s: %q does not apply to Keycloak", status, issuer, advice)
			}
		}
	}
}

func TestRejection_GivesNoAdviceAboutKeycloakForOtherProviders(t *testing.T) {
	for _, issuer := range []string{"", "https://hospital.eu.auth0.com/", "https://am.example/am/oauth2/realms/root/realms/alpha"} {
		for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusFound} {
			advice := adviceAfter(t, status, issuer)
			if strings.Contains(advice, "Keycloak") || strings.Contains(advice, "mapper") || !strings.Contains(advice, "role") {
				t.Errorf("%d, %s: %q", status, issuer, advice)
			}
		}
	}
}

func TestKeycloakAdvice_BeginsWithTheScopesIfTheTokenHasNoRoleAtAll(t *testing.T) {
	for first, claims := range map[string]jwt.Claims{
		"Full scope allowed": {Audience: []string{"archive"}},
		"Audience mapper":    {Audience: []string{"account"}, Roles: []string{"offline_access"}},
	} {
		if advice := keycloakAdvice(claims).notAccepted; !strings.Contains(advice[0], first) {
			t.Errorf("%v: the advice begins with %q", claims, advice[0])
		}
	}
}
