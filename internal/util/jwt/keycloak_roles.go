package jwt

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// keycloakClaims holds the claims in which Keycloak lists roles. They are raw, so that a claim of the
// same name with another type does not prevent reading the rest of the token.
type keycloakClaims struct {
	Realm   json.RawMessage `json:"realm_access"`
	Clients json.RawMessage `json:"resource_access"`
}

// roles returns the roles of the realm, and then those of each client as CLIENT:ROLE.
func (c keycloakClaims) roles() []string {
	type access struct {
		Roles claimList `json:"roles"`
	}
	var realm access
	var clients map[string]access
	_ = json.Unmarshal(c.Realm, &realm) // A missing claim, or one of another type, has no roles.
	_ = json.Unmarshal(c.Clients, &clients)
	roles := realm.Roles
	for _, client := range slices.Sorted(maps.Keys(clients)) {
		for _, role := range clients[client].Roles {
			roles = append(roles, fmt.Sprintf("%.*s:%s", maxItemLength, client, role))
		}
	}
	return roles
}

// mergeRoles adds Keycloak's roles to those of the standard claim, into which a mapper may have copied
// them. Keycloak's default roles come last, so that a shortened list shows the assigned ones.
func mergeRoles(standard []string, keycloak keycloakClaims) []string {
	var assigned, defaults []string
	seen := make(map[string]bool)
	for _, role := range slices.Concat(standard, keycloak.roles()) {
		switch {
		case seen[role]:
		case isKeycloakDefaultRole(role):
			defaults = append(defaults, role)
		default:
			assigned = append(assigned, role)
		}
		seen[role] = true
	}
	return append(assigned, defaults...)
}

// isKeycloakDefaultRole reports whether Keycloak gives this role to every new service account.
func isKeycloakDefaultRole(role string) bool {
	switch role {
	case "offline_access", "uma_authorization", "account:manage-account", "account:manage-account-links", "account:view-profile":
		return true
	}
	return strings.HasPrefix(role, "default-roles-")
}
