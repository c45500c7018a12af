//go:build chaos

package foreign

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"orthanc-oauth/internal/testkit/freeport"
	oauth "orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/assertion"
)

// clientKeyPair is the key pair of a client that authenticates with signed assertions.
type clientKeyPair struct {
	private []byte // both keys are JWKs
	public  json.RawMessage
}

func newClientKeyPair(t *testing.T, key crypto.Signer, algorithm string) clientKeyPair {
	t.Helper()
	private := jose.JSONWebKey{Key: key, KeyID: "key-" + algorithm, Algorithm: algorithm, Use: "sig"}
	raw, err := private.MarshalJSON()
	must(t, err)
	public := private.Public()
	publicJSON, err := public.MarshalJSON()
	must(t, err)
	return clientKeyPair{raw, publicJSON}
}

// keyPairsByAlgorithm returns a key pair for each signature algorithm.
func keyPairsByAlgorithm(t *testing.T) map[string]clientKeyPair {
	t.Helper()
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	all := map[string]clientKeyPair{}
	for _, algorithm := range []string{"RS256", "RS384", "PS256"} {
		all[algorithm] = newClientKeyPair(t, rsaKey, algorithm)
	}
	for algorithm, curve := range map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384()} {
		key, err := ecdsa.GenerateKey(curve, rand.Reader)
		must(t, err)
		all[algorithm] = newClientKeyPair(t, key, algorithm)
	}
	return all
}

// newAssertionClient returns an OAuth client that authenticates with signed assertions.
func newAssertionClient(t *testing.T, endpoint string, style oauth.AuthStyle, cfg assertion.Config) *oauth.ClientCredentials {
	t.Helper()
	signer, err := assertion.New(cfg)
	must(t, err)
	c, err := oauth.NewClientCredentials(oauth.Config{TokenEndpoint: endpoint, ClientID: cfg.ClientID, Scope: scope, AuthStyle: style, Assertion: signer})
	must(t, err)
	return c
}

// TestAssertions checks that third-party providers verify the product's client assertions.
func TestAssertions(t *testing.T) {
	w := newWorld(t)
	clients := keyPairsByAlgorithm(t)
	keys := map[string]json.RawMessage{}
	for id, c := range clients {
		keys[id] = c.public
	}
	for name, args := range map[string][]string{"fosite": {"@/go", "fosite"}, "oidc-provider": {"node", "@/npm/oidc-provider.js"}} {
		port, err := freeport.Take()
		must(t, err)
		w.startProgram(t, name+"-keys", port, serverProgram{args: args, settings: map[string]any{"life": tokenLifetimeSeconds, "clients": map[string]string{}, "keys": keys}})
		for id, c := range clients {
			t.Run(name+" "+id, func(t *testing.T) {
				client := newAssertionClient(t, localURL(port)+"/token", oauth.AuthPrivateKeyJWT, assertion.Config{ClientID: id, Key: c.private})
				for range 2 { // the provider refuses an assertion whose id is reused
					_, err := client.Fetch(t.Context())
					must(t, err)
				}
			})
		}
		t.Run(name+" another's key", func(t *testing.T) {
			_, err := newAssertionClient(t, localURL(port)+"/token", oauth.AuthPrivateKeyJWT, assertion.Config{ClientID: "RS256", Key: clients["ES256"].private}).Fetch(t.Context())
			if e, ok := errors.AsType[*oauth.Error](err); !ok || e.Code != oauth.CodeCredentials || e.Hint == "" {
				t.Errorf("got %v", err)
			}
			t.Log(err)
		})
	}
}

func TestAssertions_SignedWithTheSecret(t *testing.T) {
	w := newWorld(t)
	port, err := freeport.Take()
	must(t, err)
	w.startProgram(t, "oidc-provider-secret", port, serverProgram{args: []string{"node", "@/npm/oidc-provider.js"}, settings: map[string]any{
		"life": tokenLifetimeSeconds, "clients": map[string]string{"orthanc": longSecret}, "method": "client_secret_jwt",
	}})
	_, err = newAssertionClient(t, localURL(port)+"/token", oauth.AuthClientSecretJWT, assertion.Config{ClientID: "orthanc", Secret: oauth.NewSecret(longSecret)}).Fetch(t.Context())
	must(t, err)
}

// Zitadel's library accepts assertions only at its introspection endpoint, and requires the issuer
// as their audience.
func TestAssertions_AreAcceptedByZitadelIntrospection(t *testing.T) {
	w := newWorld(t)
	port, err := freeport.Take()
	must(t, err)
	client := keyPairsByAlgorithm(t)["RS256"]
	w.startProgram(t, "zitadel-keys", port, serverProgram{args: []string{"@/go", "zitadel"}, settings: map[string]any{
		"life": tokenLifetimeSeconds, "clients": map[string]string{}, "keys": map[string]json.RawMessage{introspectionClient: client.public},
	}})
	for audience, want := range map[string]int{localURL(port): http.StatusOK, "": http.StatusUnauthorized} {
		signer, err := assertion.New(assertion.Config{ClientID: introspectionClient, Key: client.private, Audience: audience})
		must(t, err)
		text, err := signer.Assertion(localURL(port)+"/oauth/token", time.Now())
		must(t, err)
		form := url.Values{
			"token": {"nobody's"}, "client_assertion": {text.Reveal()},
			"client_assertion_type": {"urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, localURL(port)+"/oauth/introspect", strings.NewReader(form.Encode()))
		must(t, err)
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if status, body, err := sendRequest(req); err != nil || status != want {
			t.Errorf("audience %q: %d %s, %v; want %d", audience, status, body, err, want)
		}
	}
}

// TestDiscovery reads the metadata that third-party providers publish.
func TestDiscovery(t *testing.T) {
	w := newWorld(t)
	for name, p := range map[string]struct {
		args  []string
		token string
	}{
		"zitadel":       {[]string{"@/go", "zitadel"}, "/oauth/token"},
		"oidc-provider": {[]string{"node", "@/npm/oidc-provider.js"}, "/token"},
	} {
		port, err := freeport.Take()
		must(t, err)
		w.startProgram(t, name+"-discovery", port, serverProgram{args: p.args, settings: map[string]any{"life": tokenLifetimeSeconds, "clients": map[string]string{"orthanc": secret}}})
		d, err := oauth.NewDiscovery(oauth.DiscoveryConfig{Issuer: localURL(port)})
		must(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { defer close(ended); d.Run(ctx) }()
		m, err := d.Metadata(t.Context())
		if err != nil || m.TokenEndpoint != localURL(port)+p.token || len(m.AuthMethods) == 0 {
			t.Errorf("%s: %+v, %v", name, m, err)
		}
		t.Logf("%s: %+v", name, m)
		stop()
		<-ended
	}
}
