//go:build chaos

package foreign

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// provider is an identity provider that others wrote.
type provider struct {
	name, version string
	program       program
	token         string // path of its token endpoint
	introspect    string // path where it judges tokens
	takes         string // the values of AuthStyle with which it takes a secret of special characters
	// says is our code and the provider's words, by the key that is wrong; a token is
	// granted where there are none.
	says map[string]string
}

var providers = []provider{
	{
		name: "oidc-provider", version: "9.13.3", program: program{args: []string{"node", "@/npm/oidc-provider.js"}},
		token: "/token", introspect: "/introspect", takes: "auto basic post",
		says: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: client authentication failed",
			"Resource":     "AUTH-002 invalid_target: resource indicator is missing, or unknown",
		},
	},
	{
		name: "oauth2-mock-server", version: "8.2.3", program: program{args: []string{"node", "@/npm/oauth2-mock-server.js"}},
		token: "/token", introspect: "/introspect", takes: "auto basic post basic_raw",
	},
	{
		name: "@node-oauth/oauth2-server", version: "5.3.1", program: program{args: []string{"node", "@/npm/oauth2-server.js"}},
		token: "/token", introspect: "/introspect", takes: "auto post basic_raw",
		says: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Invalid client: client is invalid",
			"Scope":        "AUTH-002 invalid_scope: Invalid scope: Requested scope is invalid",
		},
	},
	{
		name: "fosite", version: "0.49.0", program: program{args: []string{"@/go", "fosite"}},
		token: "/token", introspect: "/introspect", takes: "auto basic post",
		says: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Client authentication failed (e.g., unknown client, no client authentication included, or unsupported authentication method).",
			"Scope":        "AUTH-002 invalid_scope: The requested scope is invalid, unknown, or malformed. The OAuth 2.0 Client is not allowed to request scope 'nobody-has-this'.",
			"Audience":     "AUTH-002 invalid_request: The request is missing a required parameter, includes an invalid parameter value, includes a parameter more than once, or is otherwise malformed. Requested audience 'https://nobody.example' has not been whitelisted by the OAuth 2.0 Client.",
		},
	},
	{
		name: "zitadel/oidc", version: "3.52.0", program: program{args: []string{"@/go", "zitadel"}},
		token: "/oauth/token", introspect: "/oauth/introspect", takes: "auto basic post",
		says: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: ",
			"Scope":        `AUTH-002 invalid_scope: this client may have "dicomweb" only`,
		},
	},
	{
		name: "go-oauth2", version: "4.5.4", program: program{args: []string{"@/go", "go-oauth2"}},
		token: "/token", introspect: "/introspect", takes: "auto basic_raw",
		says: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Client authentication failed",
			"Scope":        "AUTH-002 invalid_scope: The requested scope is invalid, unknown, or malformed",
		},
	},
	{
		name: "Django OAuth Toolkit", version: "1.7.0", program: program{args: []string{"/usr/bin/python3", "@/django/provider.py"}},
		token: "/token/", introspect: "/introspect/", takes: "auto basic post",
		says: map[string]string{"ClientSecret": "AUTH-001 invalid_client: ", "Scope": "AUTH-002 invalid_scope: "},
	},
}

// server names the provider in the product's configuration.
func (p provider) server(kind string) string {
	return strings.NewReplacer("@", "", "/", "-").Replace(p.name) + " " + kind
}

// life of a token: little enough for a renewal within the test, and more than the
// 10 s below which tokens are not kept for long.
const life = 12

// archive is a guarded DICOMweb server that believes one provider.
type archive struct {
	*idptest.Gate
	url string
}

func newArchive(t *testing.T, p provider, port int) archive {
	t.Helper()
	gate := idptest.NewGate(idptest.GateConfig{
		State:   func(token string) idptest.TokenState { return p.stateOf(port, token) },
		Handler: idptest.NewTarget(idptest.TargetConfig{Discard: true}),
	})
	s, err := idptest.Listen(gate, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(s.Close)
	return archive{Gate: gate, url: s.URL + "/dicom-web/"}
}

// stateOf asks the provider itself about a token (RFC 7662).
func (p provider) stateOf(port int, token string) idptest.TokenState {
	form := strings.NewReader(url.Values{"token": {token}}.Encode())
	req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, local(port)+p.introspect, form)
	if err != nil {
		return idptest.Unknown
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.SetBasicAuth(asker, askerKey)
	var answer struct{ Active bool }
	if _, raw, err := send(req); err != nil || json.Unmarshal(raw, &answer) != nil || !answer.Active {
		return idptest.Unknown
	}
	return idptest.Live
}

// servers are the provider's entries in the product's configuration: one for each
// AuthStyle, and one for each thing that can be wrong.
func (p provider) servers(archive string, port int) map[string]any {
	servers := map[string]any{}
	add := func(kind, key, value string) {
		entry := map[string]any{
			"Url": archive, "TokenEndpoint": local(port) + p.token,
			"ClientId": "orthanc", "ClientSecret": secret, "Scope": scope,
		}
		entry[key] = value
		servers[p.server(kind)] = entry
	}
	for _, style := range styles {
		add(style, "AuthStyle", style)
	}
	for key, value := range wrong {
		add(key, key, value)
	}
	return servers
}

var styles = []string{"auto", "basic", "post", "basic_raw"}

// wrong is what can be wrong in a server's configuration, by its key.
var wrong = map[string]string{
	"ClientSecret": "not the secret at all", "Scope": "nobody-has-this",
	"Audience": "https://nobody.example", "Resource": "https://nobody.example",
}

func TestProviders(t *testing.T) {
	w := newWorld(t)
	servers := map[string]any{}
	archives := map[string]archive{}
	for _, p := range providers {
		port, err := freeport.Take()
		must(t, err)
		p.program.settings = map[string]any{"life": life, "clients": map[string]string{"orthanc": secret, asker: askerKey}}
		w.run(t, p.server("provider"), port, p.program)
		archives[p.name] = newArchive(t, p, port)
		maps.Copy(servers, p.servers(archives[p.name].url, port))
	}
	s := w.sidecar(t, servers)
	t.Run("each", func(t *testing.T) {
		for _, p := range providers {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				p.renews(t, s, archives[p.name])
				p.authenticates(t, s)
				p.explains(t, s)
			})
		}
	})
}

// renews has a token used until another is in its place.
func (p provider) renews(t *testing.T, s *proctest.Sidecar, a archive) {
	t.Helper()
	began := time.Now()
	must(t, proctest.Eventually(t.Context(), 2*life*time.Second, func(ctx context.Context) error {
		if _, err := s.Data.Do(ctx, http.MethodGet, "/"+url.PathEscape(p.server("auto"))+"/studies?limit=1", "", nil); err != nil {
			return proctest.Final(err)
		}
		if n := a.Counts().Tokens; n < 2 {
			return fmt.Errorf("%d tokens seen", n)
		}
		return nil
	}))
	if c := a.Counts(); c.Refused() != 0 {
		t.Errorf("the archive refused %d requests: %+v", c.Refused(), c)
	}
	t.Logf("renewed after %v and %d requests", time.Since(began).Round(time.Millisecond), a.Counts().Accepted)
}

// authenticates tries each AuthStyle.
func (p provider) authenticates(t *testing.T, s *proctest.Sidecar) {
	t.Helper()
	for _, style := range styles {
		said, err := obtain(t.Context(), s, p.server(style))
		must(t, err)
		if takes := strings.Contains(" "+p.takes+" ", " "+style+" "); takes != (said == granted) {
			t.Errorf("AuthStyle %s: %s; taken by the table: %v", style, said, takes)
		}
	}
}

// explains tries what can be wrong.
func (p provider) explains(t *testing.T, s *proctest.Sidecar) {
	t.Helper()
	for key := range wrong {
		said, err := obtain(t.Context(), s, p.server(key))
		must(t, err)
		if want := cmp.Or(p.says[key], granted); said != want {
			t.Errorf("wrong %s: %s\nwant %s", key, said, want)
		}
	}
}

// granted is what obtain says of a token.
const granted = "granted"

// obtain has the product get a token and returns what it says of that.
func obtain(ctx context.Context, s *proctest.Sidecar, server string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.Base+"/dicomweb-oauth/servers/"+url.PathEscape(server)+"/token", bytes.NewReader(nil))
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+adminToken)
	status, raw, err := send(req)
	if err != nil || status == http.StatusOK {
		return granted, err
	}
	var answer struct {
		Data struct {
			Code    string `json:"error_code"`
			Details struct {
				Words struct {
					Error       string
					Description string `json:"error_description"`
				}
			}
		}
	}
	err = json.Unmarshal(raw, &answer)
	words := answer.Data.Details.Words
	return answer.Data.Code + " " + words.Error + ": " + words.Description, err
}

// TestDocs_ProvidersAreThoseTried holds docs/providers.md to what is tried here.
func TestDocs_ProvidersAreThoseTried(t *testing.T) {
	page, err := os.ReadFile("../../docs/providers.md")
	must(t, err)
	for _, p := range providers {
		if tried := p.name + " " + p.version; !strings.Contains(string(page), tried) {
			t.Errorf("docs/providers.md does not name %s", tried)
		}
	}
}
