package proxy

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/noreset"
	"orthanc-oauth/internal/testkit/testenv"
)

// tlsServer starts a server whose TLS configuration has been modified by change.
func tlsServer(t *testing.T, h http.Handler, change func(*tls.Config)) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Listener = noreset.OnWindows(s.Listener)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	change(s.TLS)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

func TestTLS_AlertsAreNET003WithAMatchingHint(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*tls.Config)
		hint   string
	}{
		"certificate wanted, TLS 1.3": {func(c *tls.Config) { c.ClientAuth = tls.RequireAnyClientCert }, "CertificateFile"},
		"certificate wanted, TLS 1.2": {func(c *tls.Config) { c.ClientAuth, c.MaxVersion = tls.RequireAnyClientCert, tls.VersionTLS12 }, "CertificateFile"},
		"old version":                 {func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS10, tls.VersionTLS11 }, "version"},
	} {
		t.Run(name, func(t *testing.T) {
			remote := tlsServer(t, respondWith(200), c.change)
			between := startConnectProxy(t, remote.Listener.Addr().String())
			r := newFixture(t, respondWith(200))
			for variant, aim := range map[string]func(){
				"directly":        func() { r.setUpstream(remote.URL, TransportConfig{SkipVerify: true}) },
				"through a proxy": func() { r.setUpstream("https://pacs.invalid", TransportConfig{SkipVerify: true, Proxy: between}) },
			} {
				aim()
				for _, method := range []string{http.MethodGet, http.MethodPost} {
					var body io.Reader
					if method == http.MethodPost {
						body = io.NopCloser(newPatternReader(4 << 20))
					}
					resp, text := r.do(r.newRequest(method, "/pacs/studies", body))
					what := method + " " + variant
					wantEqual(t, what, resp.StatusCode, http.StatusBadGateway)
					f := parseErrorBody(t, text)
					wantEqual(t, what, f.ErrorCode, "NET-003")
					if hints := strings.Join(f.Troubleshooting, " "); !strings.Contains(hints, c.hint) {
						t.Errorf("%s: no %q in %q; %v", what, c.hint, hints, f.Details["cause"])
					}
				}
			}
		})
	}
}

// startConnectProxy starts an HTTP proxy whose tunnels all lead to one address, and returns its
// URL.
func startConnectProxy(t *testing.T, to string) (proxy string) {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		far, err := new(net.Dialer).DialContext(req.Context(), "tcp", to)
		if err != nil || req.Method != http.MethodConnect {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer far.Close()
		near, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer near.Close()
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			io.Copy(far, near)
			far.(*net.TCPConn).CloseWrite()
		}()
		io.Copy(near, far)
	}))
	s.Listener = noreset.OnWindows(s.Listener)
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

func TestTLS_HTTP2OnlyServerIsExplained(t *testing.T) {
	remote := tlsServer(t, respondWith(200), func(*tls.Config) {})
	only := remote.TLS.Clone()
	only.NextProtos = []string{"h3"} // With "h2", Go's server would also accept HTTP/1.1.
	l, err := tls.Listen("tcp", "127.0.0.1:0", only)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.(*tls.Conn).HandshakeContext(t.Context())
			c.Close()
		}
	}()
	r := newFixture(t, respondWith(200))
	r.setUpstream("https://"+l.Addr().String(), TransportConfig{SkipVerify: true})
	_, text := r.get("/pacs/studies")
	f := parseErrorBody(t, text)
	wantEqual(t, "code", f.ErrorCode, "NET-003")
	wantEqual(t, "hint", strings.Contains(f.Troubleshooting[0], "only HTTP/2"), true)
}

// certificateFiles creates cert.pem, plain.key and the encrypted pkcs8.key, and returns their
// directory.
func certificateFiles(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	runOpenSSL(t, dir,
		"req -x509 -newkey rsa:2048 -nodes -keyout plain.key -out cert.pem -days 2 -subj /CN=client",
		"pkcs8 -topk8 -v2 aes-256-cbc -in plain.key -out pkcs8.key -passout pass:canary-word")
	return dir
}

func runOpenSSL(t *testing.T, dir string, commands ...string) {
	t.Helper()
	testenv.RequireCommand(t, "openssl")
	for _, args := range commands {
		cmd := exec.CommandContext(t.Context(), "openssl", strings.Fields(args)...) //nolint:gosec // the tests' own
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("openssl %s: %v\n%s", args, err, out)
		}
	}
}

func TestTLS_ClientCertificateIsPresented(t *testing.T) {
	dir := certificateFiles(t)
	remote := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		io.WriteString(w, req.TLS.PeerCertificates[0].Subject.CommonName)
	}), func(c *tls.Config) { c.ClientAuth = tls.RequireAnyClientCert })
	for _, key := range []string{"plain.key", "pkcs8.key"} {
		cfg := TransportConfig{SkipVerify: true, CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, key), KeyPassword: "canary-word"}
		r := newFixture(t, respondWith(200))
		r.setUpstream(remote.URL, cfg)
		resp, body := r.get("/pacs/studies")
		wantEqual(t, key, resp.StatusCode, 200)
		wantEqual(t, key, body, "client")
	}
}

func TestTLS_UnusableCertificatesSayWhy(t *testing.T) {
	dir := certificateFiles(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	for wantText, cfg := range map[string]TransportConfig{
		"read CertificateFile":              {CertFile: at("none.pem"), KeyFile: at("plain.key")},
		"read CertificateKeyFile":           {CertFile: at("cert.pem"), KeyFile: at("none.key")},
		"CertificateKeyPassword is missing": {CertFile: at("cert.pem"), KeyFile: at("pkcs8.key")},
	} {
		_, err := NewTransport(cfg)
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("got %v, want %s", err, wantText)
		}
	}
}

func TestTLS_LegacyAllowsRSAKeyExchange(t *testing.T) {
	remote := tlsServer(t, respondWith(200), func(c *tls.Config) {
		c.MaxVersion, c.CipherSuites = tls.VersionTLS12, []uint16{tls.TLS_RSA_WITH_AES_256_CBC_SHA}
	})
	for legacy, code := range map[bool]int{false: 502, true: 200} {
		r := newFixture(t, respondWith(200))
		r.setUpstream(remote.URL, TransportConfig{SkipVerify: true, Legacy: legacy})
		resp, body := r.get("/pacs/studies")
		wantEqual(t, fmt.Sprint(legacy), resp.StatusCode, code)
		if !legacy && !strings.Contains(parseErrorBody(t, body).Troubleshooting[0], "LegacyTLS") {
			t.Errorf("hints: %s", body)
		}
	}
}

// Apache requests a client certificate by renegotiation once it knows the path, as IIS and Azure
// API Management do. It buffers at most 128 KiB of the body until then.
func TestTLS_LegacyGivesItsCertificateByRenegotiation(t *testing.T) {
	dir := certificateFiles(t)
	archive := newFixture(t, echoSizeAndChecksum)
	at := func(name string) string { return filepath.Join(dir, name) }
	where := "https://" + startApache(t, fmt.Sprintf(`
SSLEngine on
SSLProtocol TLSv1.2
SSLCertificateFile %[1]s
SSLCertificateKeyFile %[2]s
SSLCACertificateFile %[1]s
<Location />
	SSLVerifyClient require
	ProxyPass %[3]s/
</Location>`, at("cert.pem"), at("plain.key"), archive.archive.URL), "ssl", "proxy", "proxy_http")
	for _, n := range []int64{0, 100_000, 1 << 20, largeUploadSize} {
		r := newFixture(t, respondWith(500)) // A new fixture has not learned the archive's quirks yet.
		cfg := TransportConfig{SkipVerify: true, CertFile: at("cert.pem"), KeyFile: at("plain.key")}
		r.setUpstream(where, cfg)
		_, text := r.get("/pacs/studies")
		f := parseErrorBody(t, text)
		wantEqual(t, "code", f.ErrorCode, "NET-003")
		wantEqual(t, "hint", strings.Contains(f.Troubleshooting[0], "LegacyTLS"), true)
		cfg.Legacy = true
		r.setUpstream(where, cfg)
		body := newPatternReader(n)
		resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
		wantEqual(t, fmt.Sprint(n), resp.StatusCode, http.StatusOK)
		wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	}
}

// Some middleboxes drop a ClientHello that does not fit into one packet.
func TestTLS_LegacyHelloFitsIntoOnePacket(t *testing.T) {
	for _, legacy := range []bool{false, true} {
		c, err := newClientTLSConfig(TransportConfig{SkipVerify: true, Legacy: legacy})
		must(t, err)
		c.ServerName = "archive.hospital.example.org"
		ours, theirs := net.Pipe()
		go tls.Client(ours, c).HandshakeContext(t.Context())
		record := make([]byte, 5)
		_, err = io.ReadFull(theirs, record)
		must(t, err)
		ours.Close()
		if n := int(record[3])<<8 | int(record[4]); (n < 600) != legacy {
			t.Errorf("legacy %v: a ClientHello of %d bytes", legacy, n)
		}
	}
}
