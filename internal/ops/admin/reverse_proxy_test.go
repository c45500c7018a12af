package admin

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// reverseProxies start reverse proxies with their default settings. Each serves one instance at
// /one/ and another at /two/, and listens on [::1] and 127.0.0.1.
var reverseProxies = map[string]func(t *testing.T, port int, one, two string){
	"nginx": func(t *testing.T, port int, one, two string) {
		startProxyProcess(t, "nginx", []string{"-e", "stderr", "-c"}, `
daemon off; pid nginx.pid; worker_processes 1; events {}
http { access_log off; client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
server { listen 127.0.0.1:%[1]d; listen [::1]:%[1]d;
location /one/ { proxy_pass %[2]s/; }
location /two/ { proxy_pass %[3]s/; } } }`, port, one, two)
	},
	"apache2": func(t *testing.T, port int, one, two string) {
		modules := ""
		for _, m := range []string{"mpm_event", "authz_core", "proxy", "proxy_http"} {
			modules += fmt.Sprintf("LoadModule %s_module /usr/lib/apache2/modules/mod_%[1]s.so\n", m)
		}
		startProxyProcess(t, "apache2", []string{"-X", "-f"}, modules+`
ServerRoot {dir}
PidFile pid
ErrorLog /dev/stderr
User nobody
Group nogroup
ServerName pacs.example
Listen 127.0.0.1:%[1]d
Listen [::1]:%[1]d
ProxyPass /one/ %[2]s/
ProxyPass /two/ %[3]s/
`, port, one, two)
	},
	"like nginx": func(t *testing.T, port int, one, two string) {
		startSimulatedProxy(t, port, one, two, func(out *httputil.ProxyRequest) { out.Out.Host = "" })
	},
	"like Apache": func(t *testing.T, port int, one, two string) {
		startSimulatedProxy(t, port, one, two, func(out *httputil.ProxyRequest) {
			out.SetXForwarded()
			out.Out.Host = ""
			out.Out.Header.Del("X-Forwarded-Proto")
		})
	},
	"like Traefik": func(t *testing.T, port int, one, two string) {
		startSimulatedProxy(t, port, one, two, func(out *httputil.ProxyRequest) {
			out.SetXForwarded()
			out.Out.Host = out.In.Host
		})
	},
}

// startProxyProcess runs a real reverse proxy with a configuration file built from text and values.
func startProxyProcess(t *testing.T, program string, args []string, text string, values ...any) {
	t.Helper()
	testenv.RequireCommand(t, program)
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755)) //nolint:gosec // the proxy may switch to another user
	file := filepath.Join(dir, "conf.yml")
	must(t, os.WriteFile(file, []byte(strings.ReplaceAll(fmt.Sprintf(text, values...), "{dir}", dir)), 0o600))
	if program == "nginx" {
		args = append([]string{"-p", dir + "/"}, args...)
	}
	cmd := exec.CommandContext(t.Context(), program, append(args, file)...) //nolint:gosec // the program is one of reverseProxies
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }   // SIGINT also stops its child processes.
	cmd.Stderr, cmd.WaitDelay = t.Output(), waitfor.HangTimeout
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
}

// startSimulatedProxy starts a Go reverse proxy that rewrites headers as a real proxy does by
// default, according to its manual.
func startSimulatedProxy(t *testing.T, port int, one, two string, as func(*httputil.ProxyRequest)) {
	t.Helper()
	routes := http.NewServeMux()
	for path, to := range map[string]string{"/one": one, "/two": two} {
		target, err := url.Parse(to)
		must(t, err)
		routes.Handle(path+"/", http.StripPrefix(path, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			as(r)
		}}))
	}
	hosts := []string{"127.0.0.1"}
	if testenv.HasIPv6(t) {
		hosts = append(hosts, "::1")
	}
	for _, host := range hosts {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		must(t, err)
		s := httptest.NewUnstartedServer(routes)
		must(t, s.Listener.Close())
		s.Listener = l
		s.Start()
		t.Cleanup(s.Close)
	}
}

// startInstance serves the admin routes of a sidecar, and returns their URL and handler.
func startInstance(t *testing.T) (direct string, routes http.Handler) {
	t.Helper()
	routes = newTestHandler(t, func(c *Config) {
		c.Auth = newTestAuthenticator(t)
		c.Doctor = func(context.Context) (doctor.Report, error) { return doctor.Report{OK: true}, nil }
	})
	s := httptest.NewServer(CheckHost(func(name string) bool { return name == "pacs.example" }, routes))
	t.Cleanup(s.Close)
	return s.URL, routes
}

// fakeBrowser is an HTTP client with cookies that visits a reverse proxy.
type fakeBrowser struct {
	t      *testing.T
	client *http.Client
	site   string // the scheme and the host, as in a browser's address bar
}

func newFakeBrowser(t *testing.T, site string, port int) *fakeBrowser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	must(t, err)
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if host, _, _ := net.SplitHostPort(addr); host != "::1" {
			addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) // This resolves pacs.example.
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	transport := &http.Transport{DialContext: dial}
	t.Cleanup(transport.CloseIdleConnections)
	return &fakeBrowser{t, &http.Client{Jar: jar, Transport: transport, Timeout: time.Minute}, site}
}

func (b *fakeBrowser) send(method, path string, headers ...string) (status int, body string) {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, b.site+path, nil)
	must(b.t, err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(b.t, err)
	return resp.StatusCode, string(text)
}

// Behind each reverse proxy in its default configuration, login and the page's buttons must work,
// and cross-site requests must be refused.
func TestBehind_RightfulUsersGetInAndTheirButtonsWork(t *testing.T) {
	for name, start := range reverseProxies {
		t.Run(name, func(t *testing.T) {
			port, err := freeport.Take()
			must(t, err)
			one, routesOne := startInstance(t)
			two, routesTwo := startInstance(t)
			start(t, port, one, two)
			visit := func(t *testing.T, host string) {
				t.Helper()
				site := fmt.Sprintf("http://%s:%d", host, port)
				v := newFakeBrowser(t, site, port)
				for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
					if status, body := v.send(http.MethodGet, "/one/dicomweb-oauth/live"); status == http.StatusOK {
						break
					} else if time.Since(began) > waitfor.HangTimeout {
						t.Fatalf("%s: %d %s", name, status, body)
					}
				}
				for path, routes := range map[string]http.Handler{"/one": routesOne, "/two": routesTwo} {
					status, page := v.send(http.MethodGet, path+requestLoginLink(t, routes))
					if status != http.StatusOK || !strings.Contains(page, "page.js") {
						t.Errorf("%s%s: the link leads to %d %s", site, path, status, page)
					}
				}
				for _, path := range []string{"/one", "/two"} {
					v.checkCSRFCases(path + "/dicomweb-oauth/")
				}
			}
			visit(t, "pacs.example")
			t.Run("over IPv6", func(t *testing.T) {
				testenv.RequireIPv6(t)
				visit(t, "[::1]")
			})
		})
	}
}

// checkCSRFCases sends the requests that the web page itself makes, which must succeed, and those
// that other sites can trigger, which must be refused.
func (b *fakeBrowser) checkCSRFCases(root string) {
	b.t.Helper()
	const json, page = "application/json", "1"
	secure := strings.Replace(b.site, "http:", "https:", 1)
	for _, c := range []struct {
		what, method, path string
		status             int
		headers            []string
	}{
		{"the page looks", "GET", "servers", 200, []string{pageHeader, page}},
		{"a button, by HTTPS", "POST", "servers/my%20pacs/test", 200, []string{"Origin", secure, "Sec-Fetch-Site", "same-origin", "Content-Type", json}},
		{"a button, by HTTP", "POST", "servers/my%20pacs/test", 200, []string{"Origin", b.site, pageHeader, page, "Content-Type", json}},
		{"an address that was typed", "GET", "doctor", 200, []string{"Accept-Language", "de", "Upgrade-Insecure-Requests", "1"}},
		{"a program", "GET", "doctor", 200, []string{"Accept-Language", "*"}},
		{"a link on another site", "GET", "ui/", 200, []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Referer", "https://wiki.example/"}},
		{"another site's script", "POST", "cache/clear", 403, []string{"Origin", "https://evil.example", "Sec-Fetch-Site", "cross-site", "Content-Type", json}},
		{"the same, by HTTP", "POST", "cache/clear", 403, []string{"Origin", "http://evil.example", "Content-Type", json}},
		{"another site's image", "GET", "doctor", 403, []string{"Sec-Fetch-Site", "cross-site"}},
		{"another port's image", "HEAD", "doctor", 403, []string{"Sec-Fetch-Site", "same-site"}},
		{"an image, by HTTP", "GET", "doctor", 403, []string{"Accept-Language", "de"}},
		{"a frame, by HTTP", "GET", "doctor", 403, []string{"Accept-Language", "de", "Upgrade-Insecure-Requests", "1", "Referer", "http://evil.example/"}},
	} {
		if status, body := b.send(c.method, root+c.path, c.headers...); status != c.status {
			b.t.Errorf("%s%s: %s: %d, want %d: %s", b.site, root, c.what, status, c.status, body)
		}
	}
}
