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

// foreignProvider is a third-party identity provider with its expected behaviour.
type foreignProvider struct {
	name, version  string
	program        serverProgram
	tokenPath      string // path of its token endpoint
	introspectPath string // path of its introspection endpoint
	authStyles     string // the values of AuthStyle with which it accepts a secret with special characters
	// wantErrors gives, for each wrong setting, the product's error code and the provider's
	// message. If a setting has no entry, the provider grants a token anyway.
	wantErrors map[string]string
}

var foreignProviders = []foreignProvider{
	{
		name: "oidc-provider", version: "9.17.0", program: serverProgram{args: []string{"node", "@/npm/oidc-provider.js"}},
		tokenPath: "/token", introspectPath: "/introspect", authStyles: "auto basic post",
		wantErrors: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: client authentication failed",
			"Resource":     "AUTH-002 invalid_target: resource indicator is missing, or unknown",
		},
	},
	{
		name: "oauth2-mock-server", version: "9.4.0", program: serverProgram{args: []string{"node", "@/npm/oauth2-mock-server.js"}},
		tokenPath: "/token", introspectPath: "/introspect", authStyles: "auto basic post basic_raw",
	},
	{
		name: "@node-oauth/oauth2-server", version: "5.3.1", program: serverProgram{args: []string{"node", "@/npm/oauth2-server.js"}},
		tokenPath: "/token", introspectPath: "/introspect", authStyles: "auto post basic_raw",
		wantErrors: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Invalid client: client is invalid",
			"Scope":        "AUTH-002 invalid_scope: Invalid scope: Requested scope is invalid",
		},
	},
	{
		name: "fosite", version: "0.49.0", program: serverProgram{args: []string{"@/go", "fosite"}},
		tokenPath: "/token", introspectPath: "/introspect", authStyles: "auto basic post",
		wantErrors: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Client authentication failed (e.g., unknown client, no client authentication included, or unsupported authentication method).",
			"Scope":        "AUTH-002 invalid_scope: The requested scope is invalid, unknown, or malformed. The OAuth 2.0 Client is not allowed to request scope 'nobody-has-this'.",
			"Audience":     "AUTH-002 invalid_request: The request is missing a required parameter, includes an invalid parameter value, includes a parameter more than once, or is otherwise malformed. Requested audience 'https://nobody.example' has not been whitelisted by the OAuth 2.0 Client.",
		},
	},
	{
		name: "zitadel/oidc", version: "3.57.1", program: serverProgram{args: []string{"@/go", "zitadel"}},
		tokenPath: "/oauth/token", introspectPath: "/oauth/introspect", authStyles: "auto basic post",
		wantErrors: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: ",
			"Scope":        `AUTH-002 invalid_scope: this client may have "dicomweb" only`,
		},
	},
	{
		name: "go-oauth2", version: "4.6.1", program: serverProgram{args: []string{"@/go", "go-oauth2"}},
		tokenPath: "/token", introspectPath: "/introspect", authStyles: "auto basic_raw",
		wantErrors: map[string]string{
			"ClientSecret": "AUTH-001 invalid_client: Client authentication failed",
			"Scope":        "AUTH-002 invalid_scope: The requested scope is invalid, unknown, or malformed",
		},
	},
	{
		name: "Django OAuth Toolkit", version: "1.7.0", program: serverProgram{args: []string{"/usr/bin/python3", "@/django/provider.py"}},
		tokenPath: "/token/", introspectPath: "/introspect/", authStyles: "auto basic post",
		wantErrors: map[string]string{"ClientSecret": "AUTH-001 invalid_client: ", "Scope": "AUTH-002 invalid_scope: "},
	},
}

// serverName returns the name of one of the provider's servers in the product's configuration.
func (p foreignProvider) serverName(kind string) string {
	return strings.NewReplacer("@", "", "/", "-").Replace(p.name) + " " + kind
}

// tokenLifetimeSeconds is short enough that a token is renewed during the test. It must exceed 10
// s, because tokens with a shorter lifetime are cached only briefly.
const tokenLifetimeSeconds = 12

// gatedArchive is a DICOMweb server that accepts the tokens of one provider.
type gatedArchive struct {
	*idptest.Gate
	url string
}

func newGatedArchive(t *testing.T, p foreignProvider, port int) gatedArchive {
	t.Helper()
	gate := idptest.NewGate(idptest.GateConfig{
		State:   func(token string) idptest.TokenState { return p.introspectToken(port, token) },
		Handler: idptest.NewTarget(idptest.TargetConfig{Discard: true}),
	})
	s, err := idptest.Listen(gate, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(s.Close)
	return gatedArchive{Gate: gate, url: s.URL + "/dicom-web/"}
}

// introspectToken introspects a token at the provider (RFC 7662).
func (p foreignProvider) introspectToken(port int, token string) idptest.TokenState {
	form := strings.NewReader(url.Values{"token": {token}}.Encode())
	req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, localURL(port)+p.introspectPath, form)
	if err != nil {
		return idptest.Unknown
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.SetBasicAuth(introspectionClient, introspectionSecret)
	var answer struct{ Active bool }
	if _, raw, err := sendRequest(req); err != nil || json.Unmarshal(raw, &answer) != nil || !answer.Active {
		return idptest.Unknown
	}
	return idptest.Live
}

// serverConfigs returns the provider's entries for the Servers setting: one for each AuthStyle, and
// one for each wrong setting.
func (p foreignProvider) serverConfigs(archive string, port int) map[string]any {
	servers := map[string]any{}
	add := func(kind, key, value string) {
		entry := map[string]any{
			"Url": archive, "TokenEndpoint": localURL(port) + p.tokenPath,
			"ClientId": "orthanc", "ClientSecret": secret, "Scope": scope,
		}
		entry[key] = value
		servers[p.serverName(kind)] = entry
	}
	for _, style := range allAuthStyles {
		add(style, "AuthStyle", style)
	}
	for key, value := range wrongSettings {
		add(key, key, value)
	}
	return servers
}

var allAuthStyles = []string{"auto", "basic", "post", "basic_raw"}

// wrongSettings gives a wrong value for each of several server settings.
var wrongSettings = map[string]string{
	"ClientSecret": "not the secret at all", "Scope": "nobody-has-this",
	"Audience": "https://nobody.example", "Resource": "https://nobody.example",
}

func TestProviders(t *testing.T) {
	w := newWorld(t)
	servers := map[string]any{}
	archives := map[string]gatedArchive{}
	for _, p := range foreignProviders {
		port, err := freeport.Take()
		must(t, err)
		p.program.settings = map[string]any{"life": tokenLifetimeSeconds, "clients": map[string]string{"orthanc": secret, introspectionClient: introspectionSecret}}
		w.startProgram(t, p.serverName("provider"), port, p.program)
		archives[p.name] = newGatedArchive(t, p, port)
		maps.Copy(servers, p.serverConfigs(archives[p.name].url, port))
	}
	s := w.startSidecar(t, servers)
	t.Run("each", func(t *testing.T) {
		for _, p := range foreignProviders {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				p.checkRenewal(t, s, archives[p.name])
				p.checkAuthStyles(t, s)
				p.checkErrors(t, s)
			})
		}
	})
}

// checkRenewal sends requests until the archive has seen a second token. None may be rejected.
func (p foreignProvider) checkRenewal(t *testing.T, s *proctest.Sidecar, a gatedArchive) {
	t.Helper()
	began := time.Now()
	must(t, proctest.Eventually(t.Context(), 2*tokenLifetimeSeconds*time.Second, func(ctx context.Context) error {
		if _, err := s.Data.Do(ctx, http.MethodGet, "/"+url.PathEscape(p.serverName("auto"))+"/studies?limit=1", "", nil); err != nil {
			return proctest.Permanent(err)
		}
		if n := a.Counts().Tokens; n < 2 {
			return fmt.Errorf("%d tokens seen", n)
		}
		return nil
	}))
	if c := a.Counts(); c.Rejected() != 0 {
		t.Errorf("the archive rejected %d requests: %+v", c.Rejected(), c)
	}
	t.Logf("renewed after %v and %d requests", time.Since(began).Round(time.Millisecond), a.Counts().Accepted)
}

// checkAuthStyles checks which values of AuthStyle the provider accepts.
func (p foreignProvider) checkAuthStyles(t *testing.T, s *proctest.Sidecar) {
	t.Helper()
	for _, style := range allAuthStyles {
		result, err := requestToken(t.Context(), s, p.serverName(style))
		must(t, err)
		if supported := strings.Contains(" "+p.authStyles+" ", " "+style+" "); supported != (result == resultGranted) {
			t.Errorf("AuthStyle %s: %s; supported according to the table: %v", style, result, supported)
		}
	}
}

// checkErrors checks the error that each wrong setting causes.
func (p foreignProvider) checkErrors(t *testing.T, s *proctest.Sidecar) {
	t.Helper()
	for key := range wrongSettings {
		result, err := requestToken(t.Context(), s, p.serverName(key))
		must(t, err)
		if want := cmp.Or(p.wantErrors[key], resultGranted); result != want {
			t.Errorf("wrong %s: %s\nwant %s", key, result, want)
		}
	}
}

// resultGranted is the result of requestToken if a token was granted.
const resultGranted = "granted"

// requestToken makes the product request a token. It returns resultGranted, or the error code with
// the provider's message.
func requestToken(ctx context.Context, s *proctest.Sidecar, server string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.Base+"/dicomweb-oauth/servers/"+url.PathEscape(server)+"/token", bytes.NewReader(nil))
	if err != nil {
		return "", err
	}
	req.Header.Set("Authorization", "Bearer "+adminToken)
	status, raw, err := sendRequest(req)
	if err != nil || status == http.StatusOK {
		return resultGranted, err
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
	providerError := answer.Data.Details.Words
	return answer.Data.Code + " " + providerError.Error + ": " + providerError.Description, err
}

// TestDocs_NameEveryTestedProvider checks that docs/reference/providers.md lists every provider and
// version that is tested here.
func TestDocs_NameEveryTestedProvider(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/providers.md")
	must(t, err)
	for _, p := range append([]foreignProvider{keycloakProvider}, foreignProviders...) {
		if tried := p.name + " " + p.version; !strings.Contains(string(page), tried) {
			t.Errorf("docs/reference/providers.md does not name %s", tried)
		}
	}
}
