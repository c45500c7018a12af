//go:build chaos

package bench

import (
	"cmp"
	"context"
	"crypto/sha1" //nolint:gosec // see startOAuth2Proxy
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/util/gctune"
)

const fixedToken = "Bearer canary-token-of-the-bench"

const nginxPath, haproxyPath = "/usr/sbin/nginx", "/usr/sbin/haproxy"

// startNginx starts nginx with the given blocks in its http section. It keeps connections open and
// buffers nothing on disk, as a site that sends studies through it would configure it.
func (e *benchEnv) startNginx(t *testing.T, name, port, blocks string) *proctest.Process {
	t.Helper()
	conf := e.writeFile(t, name+".conf", fmt.Appendf(nil, `
user root;
daemon off;
pid %s.pid;
worker_processes auto;
events { worker_connections 4096; }
http {
	access_log off;
	keepalive_requests 1000000000;
	client_max_body_size 0;
	client_body_temp_path temp;
	proxy_temp_path temp;
	fastcgi_temp_path temp;
	uwsgi_temp_path temp;
	scgi_temp_path temp;
	%s
}`, name, blocks))
	return e.startListener(t, port, proctest.Spec{Name: name, Path: nginxPath, Args: []string{"-e", "stderr", "-p", e.Dir(), "-c", conf}})
}

const oneStudy = `[{"0020000D":{"vr":"UI","Value":["1.2.276.0.7230010.3.1.2.8323329.5323.1517875166.543128"]}}]`

// startArchive starts an https archive and returns its URL. It is as cheap as possible, so that the
// proxies dominate the measured time.
func (e *benchEnv) startArchive(t *testing.T) string {
	t.Helper()
	at := freePort(t)
	e.startNginx(t, "archive", at, fmt.Sprintf(`server {
		listen 127.0.0.1:%s ssl;
		ssl_certificate %s;
		ssl_certificate_key %[2]s;
		default_type application/dicom+json;
		location / { return 200 '%s'; }
	}`, at, e.keyPairFile, oneStudy))
	return "https://127.0.0.1:" + at
}

// largeBuffers are the settings with which nginx transfers studies fastest.
const largeBuffers = `
		client_body_buffer_size 128k;
		proxy_buffers 8 128k;
		proxy_buffer_size 128k;
		proxy_busy_buffers_size 256k;`

// largeBuffersNginx is the name of the nginx that has largeBuffers.
const largeBuffersNginx = "nginx, 128 KiB buffers"

// startNginxProxy starts nginx as an alternative to the product. It forwards requests to the URLs
// in to and adds a fixed Authorization header.
func (e *benchEnv) startNginxProxy(t *testing.T, name string, to map[string]string, more string) (p *proctest.Process, front string) {
	t.Helper()
	at := freePort(t)
	var upstreams, locations string
	for name, target := range to {
		u, err := url.Parse(target)
		must(t, err)
		upstreams += fmt.Sprintf("upstream %s { server %s; keepalive 64; keepalive_requests 1000000000; }\n", name, u.Host)
		locations += fmt.Sprintf("location /%s/ { proxy_pass %s://%[1]s/; }\n", name, u.Scheme)
	}
	p = e.startNginx(t, name, at, fmt.Sprintf(`%s
	server {
		listen 127.0.0.1:%s;
		proxy_http_version 1.1;
		proxy_set_header Connection "";
		proxy_set_header Authorization "%s";
		proxy_request_buffering off;
		proxy_max_temp_file_size 0;
		proxy_ssl_verify on;
		proxy_ssl_name localhost;
		proxy_ssl_trusted_certificate %s;
		%s
		%s
	}`, upstreams, at, fixedToken, e.caFile, more, locations))
	return p, "http://127.0.0.1:" + at
}

// startHAProxy starts HAProxy as an alternative to the product.
func (e *benchEnv) startHAProxy(t *testing.T, archive string) (p *proctest.Process, front string) {
	t.Helper()
	u, err := url.Parse(archive)
	must(t, err)
	at := freePort(t)
	conf := e.writeFile(t, "haproxy.cfg", fmt.Appendf(nil, `
defaults
	mode http
	timeout connect 5s
	timeout client 60s
	timeout server 60s
	http-reuse always
frontend dicomweb
	bind 127.0.0.1:%s
	default_backend archive
backend archive
	http-request set-header Authorization "%s"
	server archive %s ssl verify required verifyhost localhost ca-file %s
`, at, fixedToken, u.Host, e.caFile))
	p = e.startListener(t, at, proctest.Spec{Name: "haproxy", Path: haproxyPath, Args: []string{"-db", "-f", conf}})
	return p, "http://127.0.0.1:" + at
}

// oauth2ProxyVar names the oauth2-proxy program. Debian has no package for it, so make installs it
// if micromamba is available.
const oauth2ProxyVar = "OAUTH2_PROXY"

// startOAuth2Proxy starts oauth2-proxy as an alternative to the product, if it is installed. The
// note for the report describes its set-up or says that it is missing.
func (e *benchEnv) startOAuth2Proxy(t *testing.T, archive string) (all []proxyUnderTest, note string) {
	t.Helper()
	path, err := exec.LookPath(cmp.Or(os.Getenv(oauth2ProxyVar), "oauth2-proxy"))
	if err != nil {
		return nil, "oauth2-proxy was not installed, so it is missing from the table."
	}
	at, metrics := freePort(t), freePort(t)
	sum := sha1.Sum([]byte(password)) //nolint:gosec // the cheapest hash that oauth2-proxy accepts
	users := e.writeFile(t, "oauth2-proxy.users", []byte(user+":{SHA}"+base64.StdEncoding.EncodeToString(sum[:])+"\n"))
	conf := e.writeFile(t, "oauth2-proxy.cfg", fmt.Appendf(nil, `
cookie_secret = "0123456789abcdef0123456789abcdef"
email_domains = ["*"]
htpasswd_file = "%s"
request_logging = false
auth_logging = false
`, users))
	// Only its newer configuration format can add a custom header.
	alpha := e.writeFile(t, "oauth2-proxy.yaml", fmt.Appendf(nil, `
server: {bindAddress: "127.0.0.1:%s"}
metricsServer: {bindAddress: "127.0.0.1:%s"}
injectRequestHeaders: [{name: Authorization, values: [{secretSource: {fromFile: "%s"}}]}]
upstreamConfig: {upstreams: [{id: pacs, path: /pacs/, uri: "%s"}]}
providers: [{id: unused, provider: github, clientID: unused, clientSecret: unused}]
`, at, metrics, e.writeFile(t, "oauth2-proxy.token", []byte(fixedToken)), archive))
	p := e.startListener(t, at, proctest.Spec{
		Name: "oauth2-proxy", Path: path, Args: []string{"--config", conf, "--alpha-config", alpha}, Env: []string{"SSL_CERT_FILE=" + e.caFile},
	})
	release := versionPattern.FindString(filepath.Base(filepath.Dir(filepath.Dir(path)))) // the program does not report its version, so take it from the path
	metricsClient := proctest.Client{Base: "http://127.0.0.1:" + metrics, HTTP: http.DefaultClient}
	return []proxyUnderTest{{name: "oauth2-proxy", process: p, baseURL: "http://127.0.0.1:" + at, metrics: func(ctx context.Context) ([]byte, error) {
		return metricsClient.Do(ctx, http.MethodGet, "/metrics", "", nil)
	}}}, strings.TrimSpace("oauth2-proxy "+release) + " also checks a password, and keeps only two idle connections to the archive."
}

// childRoles are the servers that this test binary can run as. The first argument of each is its
// port.
var childRoles = map[string]func(args []string) error{"bare": serveBareProxy, "cold": serveColdNode, "groupcache": serveGroupcache, "many-keys": serveManyKeysNode, "peer": servePeer, "token": serveToken}

// bareProxy is the name of the standard library's reverse proxy.
const bareProxy = "`httputil.ReverseProxy`"

// startBareProxy starts serveBareProxy for the archives in to, which maps names to URLs.
func (e *benchEnv) startBareProxy(t *testing.T, to map[string]string) proxyUnderTest {
	t.Helper()
	at, args := freePort(t), []string{e.caFile}
	for name, target := range to {
		args = append(args, name+"="+target)
	}
	client := proctest.Client{Base: "http://127.0.0.1:" + at, HTTP: http.DefaultClient}
	return proxyUnderTest{
		name: bareProxy, process: e.startChild(t, "bare", at, args...), baseURL: client.Base,
		metrics: func(ctx context.Context) ([]byte, error) { return client.Do(ctx, http.MethodGet, "/metrics", "", nil) },
	}
}

// serveBareProxy runs the standard library's reverse proxy, which shows what net/http can reach. It
// has the product's buffer size, number of idle connections and garbage collector settings, but
// none of its checks. The arguments are the port, the CA file, and NAME=URL for each archive.
func serveBareProxy(args []string) error {
	gctune.Limit()
	roots, err := proxy.ReadCA(nil, args[1])
	if err != nil {
		return err
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 64, DisableCompression: true}
	buffers := &bareBufferPool{sync.Pool{New: func() any { return new(bareBuffer) }}}
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.Handler())
	for _, archive := range args[2:] {
		name, target, _ := strings.Cut(archive, "=")
		base, err := url.Parse(target)
		if err != nil {
			return err
		}
		mux.Handle("/"+name+"/", &httputil.ReverseProxy{Transport: transport, BufferPool: buffers, Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(base)
			r.Out.Header.Set("Authorization", fixedToken)
		}})
	}
	return http.ListenAndServe("127.0.0.1:"+args[0], mux) //nolint:gosec // a benchmark server needs no timeouts
}

type bareBuffer [128 << 10]byte

// bareBufferPool implements httputil.BufferPool.
type bareBufferPool struct{ pool sync.Pool }

func (p *bareBufferPool) Get() []byte  { return p.pool.Get().(*bareBuffer)[:] }
func (p *bareBufferPool) Put(b []byte) { p.pool.Put((*bareBuffer)(b)) }
