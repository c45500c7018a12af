package proxy

import (
	"regexp"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/jwt"
)

// tokenAdvice says how to get a token that the archive accepts. That depends on the identity provider.
type tokenAdvice struct {
	notAccepted      []string       // for a 401, which some archives also send for a missing role
	mentions         []hint.Command // the commands in notAccepted
	checkClaims      string         // follows the advice for a likelier cause
	assignRole       string
	ifRoleIsAssigned string
}

// adviceForToken returns the advice for the identity provider that has issued the token.
func adviceForToken(token string) tokenAdvice {
	if claims, _ := jwt.ReadClaims(token); isKeycloakIssuer(claims.Issuer) {
		return keycloakAdvice(claims)
	}
	const checkClaims = "check that the archive trusts this identity provider, that Scope, Audience and Resource have the values that the archive expects, and that the client has any role that the archive requires"
	return tokenAdvice{
		notAccepted:      []string{checkClaims},
		checkClaims:      checkClaims,
		assignRole:       "assign the role to the client (Azure: DICOM Data Owner or DICOM Data Reader; Google: Healthcare DICOM Editor or Viewer), and wait a few minutes",
		ifRoleIsAssigned: "if the client already has the role, check the server's Scope",
	}
}

// keycloakAdvice names neither Audience nor Resource, because Keycloak ignores both.
func keycloakAdvice(claims jwt.Claims) tokenAdvice {
	const (
		checkClaims      = "in Keycloak, give the client an Audience mapper for the archive (Client scopes > its dedicated scope), and any role that the archive requires (Service account roles)"
		ifRoleIsAssigned = `if the token lacks an assigned role, add "roles" to the client's Client scopes as Default, and turn on "Full scope allowed" under its dedicated scope > Scope`
	)
	checkIssuer := hint.Do("check that the archive expects the token's issuer, which {command} shows with its audience and roles", hint.Command{"doctor"})
	notAccepted := []string{checkClaims, checkIssuer.Advice, ifRoleIsAssigned}
	if len(claims.Audience) > 0 && len(claims.Roles) == 0 { // Even the default roles are missing, so a scope withholds them.
		notAccepted = []string{ifRoleIsAssigned, checkClaims, checkIssuer.Advice}
	}
	return tokenAdvice{
		notAccepted:      notAccepted,
		mentions:         checkIssuer.Mentions,
		checkClaims:      checkClaims,
		assignRole:       "in Keycloak, assign the role to the client under Service account roles",
		ifRoleIsAssigned: ifRoleIsAssigned,
	}
}

// realmIssuerPattern matches the URL of a realm, which is the issuer of Keycloak's tokens.
var realmIssuerPattern = regexp.MustCompile(`/realms/[^/]+$`)

// isKeycloakIssuer recognizes Keycloak by a token's issuer, which a gateway in front of the token endpoint
// does not change. ForgeRock's servers have realms too, but below /oauth2.
func isKeycloakIssuer(issuer string) bool {
	return realmIssuerPattern.MatchString(issuer) && !strings.Contains(issuer, "/oauth2/realms/")
}
