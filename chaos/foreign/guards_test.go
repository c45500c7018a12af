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

// guard is a resource server that others wrote, before a DICOMweb server.
type guard struct {
	name string
	jwt  bool // judges a JWT by itself, and has to be given one
	// late: it may read an upload to its end before it refuses it. One that it was not
	// asked about, since its length is unknown, is then lost, and no other.
	late bool
	// args returns the command that starts it; what it is told stands in the folder guards.
	args func(t *testing.T, w *world, told map[string]any) []string
}

var guards = []guard{
	{name: "oauth2-proxy", jwt: true, args: oauth2Proxy()},
	{name: "oauth2-proxy-redirects", jwt: true, args: oauth2Proxy("--skip-provider-button")},
	{name: "nginx", jwt: true, late: true, args: configured("nginx.conf", "/usr/sbin/nginx", "-c")},
	{name: "nginx-sign-in", jwt: true, late: true, args: configured("nginx.conf", "/usr/sbin/nginx", "-c")},
	{name: "haproxy", jwt: true, args: configured("haproxy.cfg", "/usr/sbin/haproxy", "-f")},
	{name: "apache", late: true, args: configured("apache.conf", "/usr/sbin/apache2", "-X", "-f")},
	{name: "zitadel-rs", args: func(*testing.T, *world, map[string]any) []string { return []string{"@/go", "guard"} }},
}

// configured is a program that takes a file of the folder guards.
func configured(file string, command ...string) func(*testing.T, *world, map[string]any) []string {
	return func(t *testing.T, w *world, told map[string]any) []string {
		return append(slices.Clip(command), w.configure(t, file, told))
	}
}

// oauth2Proxy takes bearer tokens beside the logins that it is for.
func oauth2Proxy(more ...string) func(*testing.T, *world, map[string]any) []string {
	return func(_ *testing.T, _ *world, told map[string]any) []string {
		return append([]string{
			"@/oauth2-proxy", "--provider=oidc", "--skip-jwt-bearer-tokens", "--email-domain=*", "--oidc-extra-audience=" + audience,
			fmt.Sprint("--http-address=127.0.0.1:", told["Port"]), fmt.Sprint("--upstream=", told["Target"]), fmt.Sprint("--oidc-issuer-url=", told["Issuer"]),
			"--client-id=" + asker, "--client-secret=" + askerKey, "--cookie-secret=0123456789abcdef",
		}, more...)
	}
}

// site is a provider and the guards that believe it, each before the same target.
type site struct {
	*world
	issuer  int            // the provider's port
	ports   map[string]int // of the guards
	clients map[string]string
	target  *idptest.Server
	tls     *httptest.Server // the provider by https, which mod_auth_openidc insists on
	started []*proctest.Process
}

func newSite(t *testing.T, w *world) *site {
	t.Helper()
	target, err := idptest.Listen(idptest.NewTarget(idptest.TargetConfig{Discard: true}), idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(target.Close)
	s := &site{world: w, ports: map[string]int{}, clients: map[string]string{asker: askerKey}, target: target}
	s.issuer, err = freeport.Take()
	must(t, err)
	provider := &url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", s.issuer)}
	s.tls = httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(provider))
	t.Cleanup(s.tls.Close)
	for _, g := range guards {
		s.ports[g.name], err = freeport.Take()
		must(t, err)
		for _, k := range kinds {
			s.clients[g.server(k)] = secret
		}
	}
	return s
}

// renew starts everything, or starts it anew: no token and no key is left of before.
func (s *site) renew(t *testing.T) {
	t.Helper()
	for _, p := range s.started {
		p.Stop()
	}
	key := filepath.Join(s.Dir(), "provider.pem")
	s.started = []*proctest.Process{s.run(t, "provider", s.issuer, program{
		args:     []string{"node", "@/npm/oidc-provider.js"},
		settings: map[string]any{"life": 600, "clients": s.clients, "keyFile": key},
	})}
	to, err := url.Parse(s.target.URL)
	must(t, err)
	for _, g := range guards {
		told := map[string]any{
			"Port": s.ports[g.name], "Dir": s.Dir(), "Issuer": local(s.issuer), "TLS": s.tls.URL, "Client": asker, "Secret": askerKey, "Key": key,
			"Target": s.target.URL, "Host": to.Host, "Auth": local(s.ports["oauth2-proxy"]), "SignIn": g.name == "nginx-sign-in",
		}
		s.started = append(s.started, s.run(t, g.name, s.ports[g.name], program{args: g.args(t, s.world, told), settings: map[string]any{
			"issuer": local(s.issuer), "target": s.target.URL, "clients": s.clients,
		}}))
	}
}

// kind is a request that meets the end of its token.
type kind struct {
	name    string
	upload  bool
	chunked bool // its length is unknown, as with Orthanc's STOW
}

var kinds = []kind{{name: "QIDO"}, {name: "STOW", upload: true}, {name: "STOW-chunked", upload: true, chunked: true}}

// server names a guard in the product's configuration: one for each kind of request,
// with a credential and so a token of its own.
func (g guard) server(k kind) string { return g.name + "-" + k.name }

func (s *site) servers() map[string]any {
	servers := map[string]any{}
	for _, g := range guards {
		for _, k := range kinds {
			entry := map[string]any{
				"Url": local(s.ports[g.name]) + "/dicom-web/", "TokenEndpoint": local(s.issuer) + "/token",
				"ClientId": g.server(k), "ClientSecret": secret, "Scope": scope,
			}
			if g.jwt {
				entry["Resource"] = audience
			}
			servers[g.server(k)] = entry
		}
	}
	return servers
}

// studyBytes is more than the product keeps of a body for a second attempt.
const studyBytes = 39 << 20

func TestGuards_StaleTokenIsReplaced(t *testing.T) {
	w := newWorld(t)
	s := newSite(t, w)
	s.renew(t)
	node := w.sidecar(t, s.servers())
	study := newStudy(t)
	for _, g := range guards {
		for _, k := range kinds {
			if status, said := study.ask(t, node, g.server(k), kind{}); status != http.StatusOK {
				t.Fatalf("%s, with a good token: %d %s", g.server(k), status, said)
			}
		}
	}
	s.renew(t)
	for _, g := range guards {
		for _, k := range kinds {
			began := time.Now()
			status, said := study.ask(t, node, g.server(k), k)
			replays, err := node.Metric(t.Context(), "dicomweb_oauth_replays_total", `server="`+g.server(k)+`"`, `result="accepted"`)
			t.Logf("%-35s %d after %4d ms, %v replays", g.server(k), status, time.Since(began).Milliseconds(), replays)
			replaced := status == http.StatusOK && replays == 1
			if !replaced && g.late && k.chunked {
				status, said = study.ask(t, node, g.server(k), k)
				replaced = status == http.StatusOK
				t.Logf("%-35s %d for the next", g.server(k), status)
			}
			if !replaced {
				t.Errorf("%s: %v, %s", g.server(k), err, said)
			}
		}
	}
}

// study is a STOW of one big instance.
type study struct {
	body        []byte
	contentType string
}

func newStudy(t *testing.T) study {
	t.Helper()
	var out bytes.Buffer
	body := multipart.NewWriter(&out)
	part, err := body.CreatePart(textproto.MIMEHeader{"Content-Type": {"application/dicom"}})
	must(t, err)
	d := idptest.Instance{Class: "1.2.840.10008.5.1.4.1.1.7", SOP: "1.2.3.4.1", Study: "1.2.3.1", Series: "1.2.3.2", PatientID: "big"}
	_, err = part.Write(d.Encode(studyBytes))
	must(t, err)
	must(t, body.Close())
	return study{out.Bytes(), `multipart/related; type="application/dicom"; boundary=` + body.Boundary()}
}

// ask makes one request through the product and returns what became of it.
func (s study) ask(t *testing.T, node *proctest.Sidecar, server string, k kind) (int, string) {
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
	status, raw, err := send(req)
	if err != nil {
		return 0, err.Error()
	}
	return status, string(raw)
}
