//go:build chaos

package foreign

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/textproto"
	"net/url"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// resourceServer is a third-party guard: a proxy that checks tokens in front of a DICOMweb server.
type resourceServer struct {
	name string
	jwt  bool // it validates JWTs itself, so the token must be a JWT
	// rejectsAfterBody means that the guard may read a whole upload before it rejects the token. An
	// upload of unknown length is sent without Expect, so such a guard may cause it to fail. All
	// other requests must still succeed.
	rejectsAfterBody bool
	// args returns the command that starts the guard. The guard's configuration template, if any,
	// is in the folder guards.
	args func(t *testing.T, w *testWorld, params map[string]any) []string
}

var resourceServers = []resourceServer{
	{name: "oauth2-proxy", jwt: true, args: oauth2Proxy()},
	{name: "oauth2-proxy-redirects", jwt: true, args: oauth2Proxy("--skip-provider-button")},
	{name: "nginx", jwt: true, rejectsAfterBody: true, args: commandWithConfigFile("nginx.conf", "/usr/sbin/nginx", "-c")},
	{name: "nginx-sign-in", jwt: true, rejectsAfterBody: true, args: commandWithConfigFile("nginx.conf", "/usr/sbin/nginx", "-c")},
	{name: "haproxy", jwt: true, args: commandWithConfigFile("haproxy.cfg", "/usr/sbin/haproxy", "-f")},
	{name: "apache", rejectsAfterBody: true, args: commandWithConfigFile("apache.conf", "/usr/sbin/apache2", "-X", "-f")},
	{name: "zitadel-rs", args: func(*testing.T, *testWorld, map[string]any) []string { return []string{"@/go", "guard"} }},
}

// commandWithConfigFile returns the args function of a program whose last argument is a file
// rendered from the folder guards.
func commandWithConfigFile(file string, command ...string) func(*testing.T, *testWorld, map[string]any) []string {
	return func(t *testing.T, w *testWorld, params map[string]any) []string {
		return append(slices.Clip(command), w.renderConfig(t, file, params))
	}
}

// oauth2Proxy returns the args function of oauth2-proxy, set up to accept bearer tokens in addition
// to browser logins.
func oauth2Proxy(more ...string) func(*testing.T, *testWorld, map[string]any) []string {
	return func(_ *testing.T, _ *testWorld, params map[string]any) []string {
		return append([]string{
			"@/oauth2-proxy", "--provider=oidc", "--skip-jwt-bearer-tokens", "--email-domain=*", "--oidc-extra-audience=" + audience,
			fmt.Sprint("--http-address=127.0.0.1:", params["Port"]), fmt.Sprint("--upstream=", params["Target"]), fmt.Sprint("--oidc-issuer-url=", params["Issuer"]),
			"--client-id=" + introspectionClient, "--client-secret=" + introspectionSecret, "--cookie-secret=0123456789abcdef",
		}, more...)
	}
}

// guardedSite is a provider and the guards that trust it, all in front of the same archive.
type guardedSite struct {
	*testWorld
	issuerPort int            // the provider's port
	ports      map[string]int // by name of the guard
	clients    map[string]string
	target     *idptest.Server
	tls        *httptest.Server // the provider over https, which mod_auth_openidc requires
	started    []*proctest.Process
}

func newGuardedSite(t *testing.T, w *testWorld) *guardedSite {
	t.Helper()
	target, err := idptest.Listen(idptest.NewTarget(idptest.TargetConfig{Discard: true}), idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(target.Close)
	s := &guardedSite{testWorld: w, ports: map[string]int{}, clients: map[string]string{introspectionClient: introspectionSecret}, target: target}
	s.issuerPort, err = freeport.Take()
	must(t, err)
	provider := &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", s.issuerPort)}
	s.tls = httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(provider))
	t.Cleanup(s.tls.Close)
	for _, g := range resourceServers {
		s.ports[g.name], err = freeport.Take()
		must(t, err)
		for _, k := range requestKinds {
			s.clients[g.serverName(k)] = secret
		}
	}
	return s
}

// restartAll starts or restarts the provider and all guards. No earlier token or key stays valid.
func (s *guardedSite) restartAll(t *testing.T) {
	t.Helper()
	for _, p := range s.started {
		p.Stop()
	}
	key := filepath.Join(s.Dir(), "provider.pem")
	s.started = []*proctest.Process{s.startProgram(t, "provider", s.issuerPort, serverProgram{
		args:     []string{"node", "@/npm/oidc-provider.js"},
		settings: map[string]any{"life": 600, "clients": s.clients, "keyFile": key},
	})}
	to, err := url.Parse(s.target.URL)
	must(t, err)
	for _, g := range resourceServers {
		params := map[string]any{
			"Port": s.ports[g.name], "Dir": s.Dir(), "Issuer": localURL(s.issuerPort), "TLS": s.tls.URL, "Client": introspectionClient, "Secret": introspectionSecret, "Key": key,
			"Target": s.target.URL, "Host": to.Host, "Auth": localURL(s.ports["oauth2-proxy"]), "SignIn": g.name == "nginx-sign-in",
		}
		s.started = append(s.started, s.startProgram(t, g.name, s.ports[g.name], serverProgram{args: g.args(t, s.testWorld, params), settings: map[string]any{
			"issuer": localURL(s.issuerPort), "target": s.target.URL, "clients": s.clients,
		}}))
	}
}

// requestKind is a kind of request that is sent with a token that has become invalid.
type requestKind struct {
	name    string
	upload  bool
	chunked bool // its length is unknown, as with Orthanc's STOW
}

var requestKinds = []requestKind{{name: "QIDO"}, {name: "STOW", upload: true}, {name: "STOW-chunked", upload: true, chunked: true}}

// serverName returns the name of a guard in the product's configuration. Each kind of request has
// its own server, with its own credential and therefore its own token.
func (s resourceServer) serverName(k requestKind) string { return s.name + "-" + k.name }

func (s *guardedSite) serverConfigs() map[string]any {
	servers := map[string]any{}
	for _, g := range resourceServers {
		for _, k := range requestKinds {
			entry := map[string]any{
				"Url": localURL(s.ports[g.name]) + "/dicom-web/", "TokenEndpoint": localURL(s.issuerPort) + "/token",
				"ClientId": g.serverName(k), "ClientSecret": secret, "Scope": scope,
			}
			if g.jwt {
				entry["Resource"] = audience
			}
			servers[g.serverName(k)] = entry
		}
	}
	return servers
}

// studyBytes exceeds the size of the product's replay buffer.
const studyBytes = 39 << 20

func TestGuards_StaleTokenIsReplaced(t *testing.T) {
	w := newWorld(t)
	s := newGuardedSite(t, w)
	s.restartAll(t)
	node := w.startSidecar(t, s.serverConfigs())
	study := newLargeStudy(t)
	for _, g := range resourceServers {
		for _, k := range requestKinds {
			if status, body := study.sendRequest(t, node, g.serverName(k), requestKind{}); status != http.StatusOK {
				t.Fatalf("%s, with a good token: %d %s", g.serverName(k), status, body)
			}
		}
	}
	s.restartAll(t)
	for _, g := range resourceServers {
		for _, k := range requestKinds {
			began := time.Now()
			status, body := study.sendRequest(t, node, g.serverName(k), k)
			replays, err := node.Metric(t.Context(), "dicomweb_oauth_replays_total", `server="`+g.serverName(k)+`"`, `result="accepted"`)
			t.Logf("%-35s %d after %4d ms, %v replays", g.serverName(k), status, time.Since(began).Milliseconds(), replays)
			replaced := status == http.StatusOK && replays == 1
			if !replaced && g.rejectsAfterBody && k.chunked {
				status, body = study.sendRequest(t, node, g.serverName(k), k)
				replaced = status == http.StatusOK
				t.Logf("%-35s %d for the next", g.serverName(k), status)
			}
			if !replaced {
				t.Errorf("%s: %v, %s", g.serverName(k), err, body)
			}
		}
	}
}

// largeStudy is the body of a STOW request with one large instance.
type largeStudy struct {
	body        []byte
	contentType string
}

func newLargeStudy(t *testing.T) largeStudy {
	t.Helper()
	var out bytes.Buffer
	body := multipart.NewWriter(&out)
	part, err := body.CreatePart(textproto.MIMEHeader{"Content-Type": {"application/dicom"}})
	must(t, err)
	d := idptest.Instance{Class: "1.2.840.10008.5.1.4.1.1.7", SOP: "1.2.3.4.1", Study: "1.2.3.1", Series: "1.2.3.2", PatientID: "big"}
	_, err = part.Write(d.Encode(studyBytes))
	must(t, err)
	must(t, body.Close())
	return largeStudy{out.Bytes(), `multipart/related; type="application/dicom"; boundary=` + body.Boundary()}
}

// sendRequest sends one request through the product and returns the status and body of the
// response, or 0 and the error.
func (s largeStudy) sendRequest(t *testing.T, node *proctest.Sidecar, server string, k requestKind) (int, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	method, body := http.MethodGet, io.Reader(http.NoBody)
	if k.upload {
		method, body = http.MethodPost, bytes.NewReader(s.body)
	}
	if k.chunked {
		body = struct{ io.Reader }{body}
	}
	req, err := http.NewRequestWithContext(ctx, method, node.Data.Base+"/"+server+"/studies", body)
	must(t, err)
	req.SetBasicAuth(user, password)
	req.Header.Set("Content-Type", s.contentType)
	status, raw, err := sendRequest(req)
	if err != nil {
		return 0, err.Error()
	}
	return status, string(raw)
}
