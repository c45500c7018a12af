//go:build chaos

package foreign

import (
	"context"
	"net/http"
	"testing"

	oauth "orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/assertion"
)

// keycloakProvider states the behaviour of Keycloak. Its paths depend on the realm.
var keycloakProvider = foreignProvider{
	name: "Keycloak", version: "26.7.3", authStyles: "auto basic post",
	wantErrors: map[string]string{
		"ClientSecret": "AUTH-001 unauthorized_client: Invalid client or Invalid client credentials",
		"Scope":        "AUTH-002 invalid_scope: Invalid scopes: nobody-has-this",
	},
}

// TestKeycloak shares one Keycloak among its subtests, because a start takes about a minute. Each subtest
// has realms of its own.
func TestKeycloak(t *testing.T) {
	k := newWorld(t).startKeycloak(t)
	if got := k.version(t); got != keycloakProvider.version {
		t.Errorf("scripts/foreign has installed Keycloak %s, but the tests and the manual name %s", got, keycloakProvider.version)
	}
	t.Run("common checks", k.testCommonChecks)
	t.Run("assertions", k.testAssertions)
	t.Run("discovery", k.testDiscovery)
	t.Run("refusals", k.testRefusals)
	t.Run("init with a secret", k.testInitWithSecret)
	t.Run("init with a key", k.testInitWithKey)
	t.Run("init with an internal name", k.testInitWithInternalName)
	t.Run("from a secret to a key", k.testMoveToKey)
	t.Run("one token for three instances", k.testSharedToken)
	t.Run("refused member", k.testRefusedMember)
}

// createRealmWithScope creates a realm in which every client may request the suite's scope.
func (k *keycloakServer) createRealmWithScope(t *testing.T, name string, settings object) keycloakRealm {
	t.Helper()
	realm := k.createRealm(t, name, settings)
	id := realm.name + "-scope"
	realm.send(t, http.MethodPost, "/client-scopes", object{"id": id, "name": scope, "protocol": "openid-connect"})
	realm.send(t, http.MethodPut, "/default-optional-client-scopes/"+id, nil)
	return realm
}

// testCommonChecks runs the checks of TestProviders.
func (k *keycloakServer) testCommonChecks(t *testing.T) {
	realm := k.createRealmWithScope(t, "common", object{"accessTokenLifespan": tokenLifetimeSeconds})
	realm.createClient(t, introspectionClient, object{"secret": introspectionSecret})
	realm.createClient(t, "orthanc", nil).addAudienceMapper(t, introspectionClient)
	p := keycloakProvider
	p.tokenPath = realm.tokenPath()
	p.introspectPath = realm.tokenPath() + "/introspect"
	archive := newGatedArchive(t, p, k.port)
	s := newWorld(t).startSidecar(t, p.serverConfigs(archive.url, k.port))
	p.checkRenewal(t, s, archive)
	p.checkAuthStyles(t, s)
	p.checkErrors(t, s)
}

func (k *keycloakServer) testAssertions(t *testing.T) {
	realm := k.createRealmWithScope(t, "assertions", nil)
	fetchTwice := func(t *testing.T, style oauth.AuthStyle, cfg assertion.Config) {
		client := newAssertionClient(t, realm.tokenEndpoint(), style, cfg)
		for range 2 { // Keycloak refuses an assertion whose ID is reused.
			_, err := client.Fetch(t.Context())
			must(t, err)
		}
	}
	for algorithm, pair := range keyPairsByAlgorithm(t) {
		t.Run(algorithm, func(t *testing.T) {
			realm.createClient(t, algorithm, object{"clientAuthenticatorType": "client-jwt"}).importKeys(t, pair)
			fetchTwice(t, oauth.AuthPrivateKeyJWT, assertion.Config{ClientID: algorithm, Key: pair.private})
		})
	}
	t.Run("signed with the secret", func(t *testing.T) {
		realm.createClient(t, "orthanc", object{"clientAuthenticatorType": "client-secret-jwt", "secret": longSecret})
		fetchTwice(t, oauth.AuthClientSecretJWT, assertion.Config{ClientID: "orthanc", Secret: oauth.NewSecret(longSecret)})
	})
}

func (k *keycloakServer) testDiscovery(t *testing.T) {
	realm := k.createRealm(t, "discovery", nil)
	d, err := oauth.NewDiscovery(oauth.DiscoveryConfig{Issuer: realm.issuer()})
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		d.Run(ctx)
	}()
	if m, err := d.Metadata(t.Context()); err != nil || m.TokenEndpoint != realm.tokenEndpoint() || len(m.AuthMethods) == 0 {
		t.Errorf("%+v, %v", m, err)
	}
	stop()
	<-ended
}
