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

// signing is a client that proves who it is by a key.
type signing struct {
	private []byte // JWK
	public  json.RawMessage
}

func newSigning(t *testing.T, key crypto.Signer, algorithm string) signing {
	t.Helper()
	private := jose.JSONWebKey{Key: key, KeyID: "key-" + algorithm, Algorithm: algorithm, Use: "sig"}
	raw, err := private.MarshalJSON()
	must(t, err)
	public := private.Public()
	shown, err := public.MarshalJSON()
	must(t, err)
	return signing{raw, shown}
}

// signings are one client for each algorithm.
func signings(t *testing.T) map[string]signing {
	t.Helper()
	long, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	all := map[string]signing{}
	for _, algorithm := range []string{"RS256", "RS384", "PS256"} {
		all[algorithm] = newSigning(t, long, algorithm)
	}
	for algorithm, curve := range map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384()} {
		key, err := ecdsa.GenerateKey(curve, rand.Reader)
		must(t, err)
		all[algorithm] = newSigning(t, key, algorithm)
	}
	return all
}

// asks returns a client of a provider that signs.
func asks(t *testing.T, endpoint string, style oauth.AuthStyle, cfg assertion.Config) *oauth.ClientCredentials {
	t.Helper()
	by, err := assertion.New(cfg)
	must(t, err)
	c, err := oauth.NewClientCredentials(oauth.Config{TokenEndpoint: endpoint, ClientID: cfg.ClientID, Scope: scope, AuthStyle: style, Assertion: by})
	must(t, err)
	return c
}

// TestAssertions has providers that others wrote verify what this version signs.
func TestAssertions(t *testing.T) {
	w := newWorld(t)
	clients := signings(t)
	keys := map[string]json.RawMessage{}
	for id, c := range clients {
		keys[id] = c.public
	}
	for name, args := range map[string][]string{"fosite": {"@/go", "fosite"}, "oidc-provider": {"node", "@/npm/oidc-provider.js"}} {
		port, err := freeport.Take()
		must(t, err)
		w.run(t, name+"-keys", port, program{args: args, settings: map[string]any{"life": life, "clients": map[string]string{}, "keys": keys}})
		for id, c := range clients {
			t.Run(name+" "+id, func(t *testing.T) {
				client := asks(t, local(port)+"/token", oauth.AuthPrivateKeyJWT, assertion.Config{ClientID: id, Key: c.private})
				for range 2 { // an id that is sent twice is refused
					_, err := client.Fetch(t.Context())
					must(t, err)
				}
			})
		}
		t.Run(name+" another's key", func(t *testing.T) {
			_, err := asks(t, local(port)+"/token", oauth.AuthPrivateKeyJWT, assertion.Config{ClientID: "RS256", Key: clients["ES256"].private}).Fetch(t.Context())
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
	word := secret + secret
	w.run(t, "oidc-provider-secret", port, program{args: []string{"node", "@/npm/oidc-provider.js"}, settings: map[string]any{
		"life": life, "clients": map[string]string{"orthanc": word}, "method": "client_secret_jwt",
	}})
	_, err = asks(t, local(port)+"/token", oauth.AuthClientSecretJWT, assertion.Config{ClientID: "orthanc", Secret: oauth.NewSecret(word)}).Fetch(t.Context())
	must(t, err)
}

// TestAssertions_AsZitadelReadsThem: its library takes them where tokens are judged, and
// wants the issuer as audience.
func TestAssertions_AsZitadelReadsThem(t *testing.T) {
	w := newWorld(t)
	port, err := freeport.Take()
	must(t, err)
	client := signings(t)["RS256"]
	w.run(t, "zitadel-keys", port, program{args: []string{"@/go", "zitadel"}, settings: map[string]any{
		"life": life, "clients": map[string]string{}, "keys": map[string]json.RawMessage{asker: client.public},
	}})
	for audience, want := range map[string]int{local(port): http.StatusOK, "": http.StatusUnauthorized} {
		by, err := assertion.New(assertion.Config{ClientID: asker, Key: client.private, Audience: audience})
		must(t, err)
		text, err := by.Assertion(local(port)+"/oauth/token", time.Now())
		must(t, err)
		form := url.Values{
			"token": {"nobody's"}, "client_assertion": {text.Reveal()},
			"client_assertion_type": {"urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, local(port)+"/oauth/introspect", strings.NewReader(form.Encode()))
		must(t, err)
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if status, body, err := send(req); err != nil || status != want {
			t.Errorf("audience %q: %d %s, %v; want %d", audience, status, body, err, want)
		}
	}
}

// TestDiscovery reads what these publish.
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
		w.run(t, name+"-discovery", port, program{args: p.args, settings: map[string]any{"life": life, "clients": map[string]string{"orthanc": secret}}})
		d, err := oauth.NewDiscovery(oauth.DiscoveryConfig{Issuer: local(port)})
		must(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { defer close(ended); d.Run(ctx) }()
		m, err := d.Metadata(t.Context())
		if err != nil || m.TokenEndpoint != local(port)+p.token || len(m.AuthMethods) == 0 {
			t.Errorf("%s: %+v, %v", name, m, err)
		}
		t.Logf("%s: %+v", name, m)
		stop()
		<-ended
	}
}
