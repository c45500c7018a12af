//go:build chaos

package foreign

import (
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"errors"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	oauth "orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/assertion"
)

// keycloakMistake is one mistake in a set-up that otherwise works. tokens/provider/keycloak_test.go has
// the responses that these mistakes provoke.
type keycloakMistake struct {
	name string
	hint string // a distinctive part of the right hint

	realm  object                           // settings of the realm
	client object                           // settings of the client
	change func(*testing.T, keycloakClient) // changes the client after its creation

	style    oauth.AuthStyle     // AuthAuto if empty
	secret   string              // the client's own secret if empty
	clientID string              // the client's own ID if empty
	endpoint func(string) string // changes the URL of the token endpoint
	scope    string
	audience string        // of the assertion
	clock    time.Duration // how far this machine's clock is ahead of Keycloak's
}

// longSecret has the length that client_secret_jwt requires.
const longSecret = secret + "-with-32-characters"

func keycloakMistakes(t *testing.T, key clientKeyPair) []keycloakMistake {
	const (
		wrongSecretHint   = "the client secret is wrong, the secret has expired, or the client is disabled"
		authenticatorHint = "select Signed JWT under Credentials > Client Authenticator"
		clockHint         = "the clocks of this machine and of Keycloak differ"
		withKey           = oauth.AuthPrivateKeyJWT
	)
	signedJWT := object{"clientAuthenticatorType": "client-jwt"}
	attribute := func(name, value string) object { return object{"attributes": object{name: value}} }
	importing := func(pair clientKeyPair) func(*testing.T, keycloakClient) {
		return func(t *testing.T, c keycloakClient) { c.importKeys(t, pair) }
	}
	replacing := func(old, replacement string) func(string) string {
		return func(endpoint string) string { return strings.Replace(endpoint, old, replacement, 1) }
	}
	return []keycloakMistake{
		{name: "wrong secret", secret: "not the secret", hint: wrongSecretHint},
		{name: "expired secret", client: attribute("client.secret.expiration.time", "1"), hint: wrongSecretHint},
		{name: "unknown client", clientID: "nobody", hint: wrongSecretHint},
		{name: "disabled client", client: object{"enabled": false}, hint: wrongSecretHint},
		{name: "no service account", client: object{"serviceAccountsEnabled": false}, hint: "the client has no service account"},
		{name: "public client", client: object{"publicClient": true}, hint: "turn on Client authentication"},
		{name: "bearer-only client", client: object{"bearerOnly": true}, hint: "bearer-only client cannot request tokens"},
		{name: "SAML client", client: object{"protocol": "saml"}, hint: "a SAML or bearer-only client"},
		{name: "disabled service account", change: disableServiceAccount, hint: "service account is disabled"},
		{name: "deleted service account", change: deleteServiceAccount, hint: "service account was deleted"},
		{name: "Basic where only POST is allowed", client: attribute("client.secret.authentication.allowed.method", "client_secret_post"), style: oauth.AuthBasic, hint: "set AuthStyle to auto"},
		{name: "secret at a client with a key", client: signedJWT, change: importing(key), hint: "the client's authenticator is Signed JWT"},
		{name: "unknown scope", scope: "dicom", hint: "check Scope"},
		{name: "DPoP required", client: attribute("dpop.bound.access.tokens", "true"), hint: "turn off DPoP"},
		{name: "bound tokens required", client: attribute("tls.client.certificate.bound.access.tokens", "true"), hint: "Certificate Bound Access Tokens"},
		{name: "disabled realm", realm: object{"enabled": false}, hint: "the realm is disabled"},
		{name: "https required", realm: object{"sslRequired": "all"}, hint: "--proxy-headers"},
		{name: "unknown realm", endpoint: replacing("/realms/", "/realms/no-"), hint: "the realm does not exist"},
		{name: "needless auth in the path", endpoint: replacing("/realms/", "/auth/realms/"), hint: "begins with /realms"},

		{name: "key at a client with a secret", style: withKey, change: importing(key), hint: authenticatorHint},
		{name: "key at an unknown client", style: withKey, clientID: "nobody", hint: "is disabled, or does not exist"},
		{name: "key at a disabled client", style: withKey, client: object{"clientAuthenticatorType": "client-jwt", "enabled": false}, change: importing(key), hint: "is disabled, or does not exist"},
		{name: "key not imported", style: withKey, client: signedJWT, hint: "import it under Keys"},
		{name: "unknown key ID", style: withKey, client: signedJWT, change: importing(newRSAKeyPair(t, "other")), hint: "set KeyId"},
		{name: "wrong key", style: withKey, client: signedJWT, change: importing(newRSAKeyPair(t, "orthanc")), hint: "the client's public key (Keys tab)"},
		{name: "wrong audience", style: withKey, client: signedJWT, change: importing(key), audience: "https://keycloak.internal/realms/hospital", hint: "set it to the issuer"},
		{name: "wrong algorithm", style: withKey, client: object{"clientAuthenticatorType": "client-jwt", "attributes": object{"token.endpoint.auth.signing.alg": "PS256"}}, change: importing(key), hint: "set Algorithm"},
		{name: "fast clock", style: withKey, client: signedJWT, change: importing(key), clock: 5 * time.Minute, hint: clockHint},
		{name: "slow clock", style: withKey, client: signedJWT, change: importing(key), clock: -2 * time.Minute, hint: clockHint},
		{name: "very slow clock", style: withKey, client: signedJWT, change: importing(key), clock: -10 * time.Minute, hint: clockHint},

		{name: "signing secret at a client with a plain one", style: oauth.AuthClientSecretJWT, hint: "select Signed JWT with Client Secret"},
		{name: "wrong signing secret", style: oauth.AuthClientSecretJWT, client: object{"clientAuthenticatorType": "client-secret-jwt"}, secret: "not " + longSecret, hint: "check the client secret"},
		{name: "certificate at a client with a secret", style: oauth.AuthTLS, hint: "select X509 Certificate"},
	}
}

func disableServiceAccount(t *testing.T, c keycloakClient) {
	c.realm.send(t, http.MethodPut, c.serviceAccountPath(t), object{"enabled": false})
}

func deleteServiceAccount(t *testing.T, c keycloakClient) {
	c.realm.send(t, http.MethodDelete, c.serviceAccountPath(t), nil)
}

func newRSAKeyPair(t *testing.T, id string) clientKeyPair {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	private := jose.JSONWebKey{Key: key, KeyID: id, Algorithm: "RS256", Use: "sig"}
	return clientKeyPair{private: []byte(toJSON(t, private)), public: []byte(toJSON(t, private.Public()))}
}

// testRefusals provokes each refusal, and checks that the hint names the mistake.
func (k *keycloakServer) testRefusals(t *testing.T) {
	key := newRSAKeyPair(t, "orthanc")
	sharedRealm := k.createRealm(t, "refusals", nil)
	for i, mistake := range keycloakMistakes(t, key) {
		t.Run(mistake.name, func(t *testing.T) {
			id := "orthanc-" + strconv.Itoa(i)
			realm := sharedRealm
			if mistake.realm != nil {
				realm = k.createRealm(t, "refusals-"+strconv.Itoa(i), mistake.realm)
			}
			settings := object{"secret": longSecret}
			maps.Copy(settings, mistake.client)
			registered := realm.createClient(t, id, settings)
			if mistake.change != nil {
				mistake.change(t, registered)
			}
			_, err := mistake.newClient(t, realm, id, key).Fetch(t.Context())
			refusal, ok := errors.AsType[*oauth.Error](err)
			if !ok {
				t.Fatalf("got %v, want a refusal", err)
			}
			t.Logf("%d %s", refusal.Status, refusal.Words.Body)
			if !strings.Contains(refusal.Hint, mistake.hint) {
				t.Errorf("the hint is %q, want one with %q", refusal.Hint, mistake.hint)
			}
		})
	}
}

// newClient returns the product's client with the settings of this mistake.
func (m keycloakMistake) newClient(t *testing.T, realm keycloakRealm, id string, key clientKeyPair) *oauth.ClientCredentials {
	t.Helper()
	cfg := oauth.Config{TokenEndpoint: realm.tokenEndpoint(), ClientID: cmp.Or(m.clientID, id), Scope: m.scope, AuthStyle: m.style}
	if m.endpoint != nil {
		cfg.TokenEndpoint = m.endpoint(cfg.TokenEndpoint)
	}
	clientSecret := oauth.NewSecret(cmp.Or(m.secret, longSecret))
	signing := assertion.Config{ClientID: cfg.ClientID, Audience: cmp.Or(m.audience, realm.issuer())}
	switch m.style {
	case oauth.AuthPrivateKeyJWT:
		signing.Key = key.private
		cfg.Assertion = m.newAsserter(t, signing)
	case oauth.AuthClientSecretJWT:
		signing.Secret = clientSecret
		cfg.Assertion = m.newAsserter(t, signing)
	case oauth.AuthTLS: // Keycloak runs without TLS here, so it never asks for the certificate.
		cfg.Transport = &http.Transport{TLSClientConfig: &tls.Config{Certificates: make([]tls.Certificate, 1)}}
	default:
		cfg.ClientSecret = clientSecret
	}
	c, err := oauth.NewClientCredentials(cfg)
	must(t, err)
	return c
}

func (m keycloakMistake) newAsserter(t *testing.T, cfg assertion.Config) oauth.Asserter {
	t.Helper()
	signer, err := assertion.New(cfg)
	must(t, err)
	return skewedAsserter{signer: signer, ahead: m.clock}
}

// skewedAsserter signs assertions as a machine with a wrong clock does.
type skewedAsserter struct {
	signer oauth.Asserter
	ahead  time.Duration
}

func (a skewedAsserter) Assertion(endpoint string, now time.Time) (oauth.Secret, error) {
	return a.signer.Assertion(endpoint, now.Add(a.ahead))
}
