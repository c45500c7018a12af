package jwt

import (
	"slices"
	"strings"
	"testing"
)

func TestReadClaims_ReadsKeycloaksRoles(t *testing.T) {
	for claims, want := range map[string][]string{
		`{"realm_access":{"roles":["a"]},"resource_access":{"z":{"roles":["c"]},"pacs":{"roles":["b"]}}}`: {"a", "pacs:b", "z:c"},
		`{"roles":["a","b"],"realm_access":{"roles":["b","c"]}}`:                                          {"a", "b", "c"},
		`{"roles":"a","realm_access":"canary","resource_access":["canary"]}`:                              {"a"},
		`{"realm_access":{"roles":[1,"a"]},"resource_access":{"odd":5,"pacs":{"roles":["b"]}}}`:           {"a", "pacs:b"},
		`{"realm_access":null,"resource_access":{"pacs":null}}`:                                           nil,
	} {
		if got, ok := ReadClaims(jwtWithClaims(claims)); !ok || !slices.Equal(got.Roles, want) {
			t.Errorf("%s: %v, %q; want %q", claims, ok, got.Roles, want)
		}
	}
}

// Keycloak 26.7.3 gives every service account the six roles that are not named "assigned" here.
func TestClaims_KeycloaksDefaultRolesHideNoAssignedOne(t *testing.T) {
	c, _ := ReadClaims(jwtWithClaims(`{
		"iss": "https://keycloak.example/realms/hospital", "aud": ["pacs", "account"], "scope": "profile email",
		"realm_access": {"roles": ["default-roles-hospital", "offline_access", "assigned-1", "uma_authorization", "assigned-2"]},
		"resource_access": {
			"account": {"roles": ["manage-account", "manage-account-links", "view-profile"]},
			"pacs": {"roles": ["assigned-3", "assigned-4", "assigned-5", "assigned-6", "assigned-7", "assigned-8"]}
		}
	}`))
	const end = `"pacs:assigned-8", and 6 more; issuer: "https://keycloak.example/realms/hospital"`
	if text := c.String(); strings.Count(text, "assigned-") != 8 || !strings.HasSuffix(text, end) {
		t.Error(text)
	}
}
