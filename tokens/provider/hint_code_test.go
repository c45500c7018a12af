package provider

import (
	"strings"
	"testing"
)

// releasedHintCodes lists the codes by which released builds send hints to each other. Each has the
// beginning of its present hint, so that a code cannot move to another cause unnoticed.
var releasedHintCodes = map[string]string{
	"MR256ZF": "Entra ID: the client secret is wrong",
	"MCJFV55": "Entra ID: the client secret has expired",
	"LEYAFYE": "Entra ID: the request contained no client secret",
	"WX26LPI": "Entra ID: the tenant has no application with this ClientId",
	"VJQ25Q2": "Entra ID: the application is disabled",
	"NDX7SI7": "Entra ID: the application has no service principal in this tenant",
	"QALOBJ2": "Entra ID: the tenant does not exist",
	"E3ZRRYQ": "Entra ID: the tenant in TokenEndpoint is not valid",
	"I7JNRKE": "Entra ID: the tenant or Scope belongs to another national cloud",
	"WJPZULV": "Entra ID: the application is a public client",
	"W7N7KR7": "Entra ID: this endpoint does not accept Resource",
	"PBPPN4L": "the identity provider is throttling token requests, and the fleet pauses them",
	"HJA3ATA": "Entra ID: the resource in Scope does not exist in this tenant",
	"N74W64E": "Entra ID: the application has no permission for the resource in Scope",
	"ORB4ALU": "Entra ID: Scope is not valid for the client credentials grant",
	"BHSJH3O": "Entra ID: Scope is invalid",
	"3YAPDZO": "Entra ID: a Conditional Access policy blocks this application, often because of",
	"NHUAUSQ": "Entra ID: the certificate has expired",
	"YUQ5BZF": "Entra ID: the assertion's signature is invalid",
	"PRBQEMX": "Entra ID: the assertion has expired or is not valid yet",
	"ZSLJMZ4": "Entra ID: no federated credential matches the token",
	"4N7QAYL": "Keycloak: the client has no service account",
	"PDXYVS7": "Keycloak: the request contained no client secret",
	"UQNWDTQ": "Keycloak: the client ID or the client secret is wrong",
	"HNCZNUN": "Keycloak: the client's signed JWT was not accepted",
	"QNGRTZB": "Keycloak: the realm does not exist",
	"BXH64XF": "Keycloak: the path in TokenEndpoint does not exist",
	"OJRUICI": "Keycloak: the realm requires https",
	"MJGPJH4": "Auth0: the application is not authorized for the API in Audience",
	"Z2DP52E": "Auth0: the tenant has no API with this Audience",
	"Z7EZMYF": "Auth0: Audience is not set",
	"YI6OGTB": "Auth0: the application may not use the client credentials grant",
	"WVXMJXD": "Auth0: the client secret is wrong, or the application's authentication method is",
	"A4NJZ74": "the identity provider's monthly token quota is used up",
	"4JQ2H3Z": "Cognito: the app client ID or its secret is wrong",
	"NMM2PYP": "Cognito: this Scope is not allowed for the app client",
	"XS74W6I": "Cognito: the app client may not use the client credentials grant",
	"F4W27RE": "Okta: the org authorization server does not accept client secrets",
	"LBWZOKF": "Okta: no access policy of the authorization server allows this client",
	"ZE3TEAH": "Okta: the authorization server does not know the scope",
	"WKS3226": "Okta: Scope is not set, and the authorization server has no default",
	"VYT4BVK": "Okta: the client does not exist",
	"KJOUVWT": "Okta: the client secret is wrong or has been deactivated",
	"JIDW3RI": "the identity provider requires DPoP, which is not supported",
	"HNFJ7BY": "Google: the service account's key was deleted or belongs to another account",
	"V76P64G": "Google: the assertion has expired or is not valid yet",
	"RYQVXUB": "Google: the client does not exist",
	"GYV2D7E": "Google: the service account is disabled, deleted or misspelled",
	"JTN2GRP": "Google: your organization requires users to sign in again every few hours",
	"JY7EOKB": "Google: this identity may not impersonate the service account",
	"QLZCX2D": "Google: a required API is not enabled in the project",
	"MEIHNIY": "AD FS: the client may not use this Resource",
	"SWA2VH7": "TokenEndpoint points to Azure API Management, which requires a subscription key",
	"IUIM2WX": "the identity provider requires an Audience, or does not know the configured",
	"GSCR36C": "the identity provider requires a Resource, or does not know the configured",
	"B3GRZIU": "the client secret has expired",
	"WXPHK35": "the identity provider does not accept this client",
	"EK234UO": "this client may not use the client credentials grant",
	"MB3GUNL": "this endpoint does not support the client credentials grant",
	"4EGGQF3": "the identity provider does not know this Scope, or does not allow",
	"OU4OUTU": "the identity provider does not know the requested resource or audience",
	"E3YKTZH": "the identity provider does not accept this client",
	"5UKMIIF": "the identity provider denied this client access",
	"VNQ2GAE": "a parameter of the token request is missing or not accepted",
	"PFB4DIM": "the identity provider does not accept this grant",
	"RVCLRK2": "the identity provider has an internal error",
	"LVVJA4M": "TokenEndpoint redirects to another address",
	"KM2U2HM": "there is no token endpoint at this address",
	"VZT4FXP": "the response is an HTML page, probably from a login page, a",
	"LZOELL2": "the identity provider, or a gateway in front of it, has an",
	"7AE6GKS": "the identity provider refused the token request without a reason, which often",
	"56UD2MU": "the identity provider did not respond to the token request",
}

// textOfCode returns the hint that another instance shows for a code.
func textOfCode(code string) string {
	h, _ := hintOfClue(code)
	return h.String()
}

func TestExplain_PrefersAHintThatAProgramHasSet(t *testing.T) {
	h, _ := hintOfClue(clueUnanswered)
	e := new(Error).WithHint(h)
	e.Hint = "ask the help desk"
	if got := e.explain(); got.String() != e.Hint || got.Code != "" {
		t.Errorf("got %q with the code %q", got, got.Code)
	}
}

func TestHintOf_KnowsTheCodesOfReleasedBuilds(t *testing.T) {
	for code, beginning := range releasedHintCodes {
		hint := textOfCode(code)
		if !strings.HasPrefix(hint, beginning) {
			t.Errorf("HintOf(%q) = %q, want a hint that begins with %q", code, hint, beginning)
		}
		h, _ := hintOfClue(code)
		if got := new(Error).WithHint(h).explain().Code; got != code {
			t.Errorf("%q is sent as %q, want %q", hint, got, code)
		}
	}
}

func TestHintRules_EveryHintHasExactlyOneCode(t *testing.T) {
	codes := map[string]string{}
	for _, rule := range hintRules {
		if rule.hint.String() == "" {
			continue
		}
		if other, seen := codes[rule.hint.String()]; len(rule.clue) != 7 || textOfCode(rule.clue) != rule.hint.String() || seen && other != rule.clue {
			t.Errorf("%q has the code %q; want seven characters that belong to this hint only", rule.hint.String(), rule.clue)
		}
		codes[rule.hint.String()] = rule.clue
	}
}
