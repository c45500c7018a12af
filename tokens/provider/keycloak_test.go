package provider

import (
	"net/http"
	"strings"
	"testing"
)

const (
	keycloakEndpoint  = "https://keycloak.example/realms/hospital/protocol/openid-connect/token"
	keycloakGeneric   = "Invalid client or Invalid client credentials"
	keycloakJWTFailed = "Client authentication with signed JWT failed: "
)

// keycloakRefusals lists the responses of Keycloak 26.7.3 and 26.0.8, each with a distinctive part of the
// expected hint. Both versions send a response unless its name has a version. chaos/foreign provokes most
// of them.
var keycloakRefusals = []struct {
	name   string
	style  AuthStyle
	status int
	body   string
	code   Code
	hint   string
}{
	{"wrong, missing or expired secret", AuthAuto, 401, oauthErrorBody("unauthorized_client", keycloakGeneric), CodeCredentials, "the client secret is wrong, the secret has expired"},
	{"unknown or disabled client", AuthAuto, 401, oauthErrorBody("invalid_client", keycloakGeneric), CodeCredentials, "or the client is disabled"},
	{"no service account", AuthAuto, 401, oauthErrorBody("unauthorized_client", "Client not enabled to retrieve service account"), CodeCredentials, "Service account roles"},
	{"public client", AuthAuto, 401, oauthErrorBody("unauthorized_client", "Public client not allowed to retrieve service account"), CodeCredentials, "Client authentication"},
	{"bearer-only client, 26.7.3", AuthAuto, 400, oauthErrorBody("invalid_client", "Bearer-only not allowed"), CodeCredentials, "bearer-only client cannot"},
	{"SAML client", AuthAuto, 400, oauthErrorBody("invalid_client", "Wrong client protocol."), CodeCredentials, "an OpenID Connect client"},
	{"disabled service account", AuthAuto, 401, oauthErrorBody("invalid_request", "User 'service-account-orthanc' disabled"), CodeCredentials, "enable the user"},
	{"deleted service account, 26.7.3", AuthAuto, 401, oauthErrorBody("invalid_request", "The associated service account for the client does not exist"), CodeCredentials, "off and on again"},
	{"Basic where only POST is allowed, 26.7.3", AuthBasic, 401, oauthErrorBody("unauthorized_client", "Invalid method used to get client secret. Client requires method 'client_secret_post' to obtain client secret from the request"), CodeCredentials, "set AuthStyle to auto"},
	{"secret at a client with a key", AuthAuto, 400, oauthErrorBody("invalid_client", "Parameter client_assertion_type is missing"), CodeCredentials, "authenticator is Signed JWT"},
	{"unknown scope", AuthAuto, 400, oauthErrorBody("invalid_scope", "Invalid scopes: dicom"), CodeScope, "check Scope"},
	{"DPoP required, 26.7.3", AuthAuto, 400, oauthErrorBody("invalid_request", "DPoP proof is missing"), CodeAcquisition, "turn off DPoP"},
	{"DPoP required, 26.0.8", AuthAuto, 400, oauthErrorBody("invalid_dpop_proof", "DPoP proof is missing"), CodeAcquisition, "turn off DPoP"},
	{"bound tokens required", AuthAuto, 400, oauthErrorBody("invalid_request", "Client Certification missing for MTLS HoK Token Binding"), CodeAcquisition, "Certificate Bound Access Tokens"},
	{"disabled realm", AuthAuto, 403, oauthErrorBody("access_denied", "Realm not enabled"), CodeScope, "the realm is disabled"},
	{"https required", AuthAuto, 403, oauthErrorBody("invalid_request", "HTTPS required"), CodeScope, "--proxy-headers xforwarded"},
	{"unknown realm", AuthAuto, 404, `{"error":"Realm does not exist"}`, CodeAcquisition, "check the realm"},
	{"needless auth in the path", AuthAuto, 404, `{"error":"Unable to find matching target resource method"}`, CodeAcquisition, "begins with /realms"},
	{"missing auth in the path, 26.7.3", AuthAuto, 404, `<html><body><h1>Resource not found</h1></body></html>`, CodeAcquisition, "/auth/realms"},

	{"key at a client with a secret", AuthPrivateKeyJWT, 401, oauthErrorBody("unauthorized_client", keycloakGeneric), CodeCredentials, "select Signed JWT under Credentials > Client Authenticator"},
	{"key at an unknown or disabled client", AuthPrivateKeyJWT, 401, oauthErrorBody("invalid_client", keycloakGeneric), CodeCredentials, "is disabled, or does not exist"},
	{"no key, or an unknown key ID", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "Unable to load public key"), CodeCredentials, "Keys > Import"},
	{"wrong key", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", keycloakJWTFailed+"Signature on JWT token failed validation"), CodeCredentials, "public key (Keys tab)"},
	{"wrong audience, 26.7.3", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "Invalid token audience"), CodeCredentials, "set it to the issuer"},
	{"wrong audience, 26.0.8, shortened", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", keycloakJWTFailed+"Token audience doesn't match domain. Expected audiences are any of [https://keycloak.example/realms/hospital] but audience from token is '[https://keycloak.internal/realms/hospital]'"), CodeCredentials, "set it to the issuer"},
	{"wrong algorithm, 26.7.3", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "Invalid signature algorithm"), CodeCredentials, "set Algorithm"},
	{"wrong algorithm, 26.0.8", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "invalid signature algorithm"), CodeCredentials, "set Algorithm"},
	{"fast or very slow clock, 26.7.3", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "Token is not active"), CodeCredentials, "(NTP)"},
	{"slow clock, 26.7.3", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", "Token was issued too far in the past to be used now"), CodeCredentials, "(NTP)"},
	{"fast or very slow clock, 26.0.8", AuthPrivateKeyJWT, 400, oauthErrorBody("invalid_client", keycloakJWTFailed+"Token is not active"), CodeCredentials, "(NTP)"},
	{"replayed assertion, 26.7.3", AuthAssertionFile, 400, oauthErrorBody("invalid_client", "Token reuse detected"), CodeCredentials, "the file is being renewed"},
	{"replayed assertion, 26.0.8", AuthAssertionFile, 400, oauthErrorBody("invalid_client", keycloakJWTFailed+"Token reuse detected"), CodeCredentials, "the file is being renewed"},

	{"signing secret at a client with a plain one", AuthClientSecretJWT, 401, oauthErrorBody("unauthorized_client", keycloakGeneric), CodeCredentials, "select Signed JWT with Client Secret"},
	{"wrong signing secret", AuthClientSecretJWT, 400, oauthErrorBody("unauthorized_client", "Client authentication with client secret signed JWT failed: Signature on JWT token by client secret failed validation"), CodeCredentials, "check the client secret"},
	{"certificate at a client with a secret", AuthTLS, 401, oauthErrorBody("unauthorized_client", keycloakGeneric), CodeCredentials, "select X509 Certificate"},
}

// refusalFor returns the error of a client with the given style whose provider sends this response.
func refusalFor(t *testing.T, style AuthStyle, endpoint string, status int, body string) *Error {
	t.Helper()
	cfg := Config{TokenEndpoint: endpoint, AuthStyle: style, Transport: fixedResponder(status, nil, body)}
	if style.signsAssertion() || style == AuthAssertionFile {
		cfg.Assertion = new(timestampAsserter)
	}
	return mustFailFetch(t, newTestClient(t, cfg))
}

func TestFetch_ExplainsKeycloaksRefusals(t *testing.T) {
	for _, r := range keycloakRefusals {
		t.Run(r.name, func(t *testing.T) {
			e := refusalFor(t, r.style, keycloakEndpoint, r.status, r.body)
			if e.Code != r.code {
				t.Errorf("code %s, want %s", e.Code, r.code)
			}
			if !strings.Contains(e.Hint, r.hint) {
				t.Errorf("hint %q, want one with %q", e.Hint, r.hint)
			}
		})
	}
}

func TestFetch_GivesNoAdviceAboutKeycloakForCommonPhrases(t *testing.T) {
	for _, phrase := range []string{
		"Invalid token audience", "Token is not active", "Invalid signature algorithm", "Unable to load public key",
		"Parameter client_assertion_type is missing", "Wrong client protocol.",
	} {
		for _, style := range []AuthStyle{AuthAuto, AuthPrivateKeyJWT} {
			if e := refusalFor(t, style, "https://idp.example/token", 400, oauthErrorBody("invalid_client", phrase)); strings.Contains(e.Hint, "Keycloak") {
				t.Errorf("%s, %s: %q", phrase, style, e.Hint)
			}
		}
	}
}

// Keycloak 26.7.3 cannot decode a raw secret with "%", and that refusal must not hide the real one.
func TestFetch_KeepsKeycloaksReasonForAnAuthenticatedClient(t *testing.T) {
	disabled := fixedResponder(401, nil, oauthErrorBody("invalid_request", "User 'service-account-orthanc' disabled"))
	undecodable := fixedResponder(400, nil, oauthErrorBody("unauthorized_client", "Unexpected error when authenticating client"))
	const secret = "100%zz"
	c, err := NewClientCredentials(Config{
		TokenEndpoint: keycloakEndpoint, ClientID: "orthanc", ClientSecret: NewSecret(secret),
		Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			if _, sent, _ := r.BasicAuth(); sent == secret {
				return undecodable(r)
			}
			return disabled(r)
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	if e := mustFailFetch(t, c); !strings.Contains(e.Hint, "service account is disabled") {
		t.Errorf("hint %q", e.Hint)
	}
}
