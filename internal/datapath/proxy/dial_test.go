package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
)

// startRawServer starts a TCP server that calls f for each connection and then closes it. It
// returns the server's address.
func startRawServer(t *testing.T, f func(conn net.Conn)) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				f(conn)
			}()
		}
	}()
	return l.Addr().String()
}

// wantNetworkFailure sends a query and an upload. Both must fail with the code, with wantText in the
// message or its cause, and with hint in the first piece of advice.
func (p *proxyFixture) wantNetworkFailure(name, code, wantText, hint string) {
	p.t.Helper()
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		var body io.Reader
		if method == http.MethodPost {
			body = io.NopCloser(newPatternReader(16 << 20)) // more than the socket buffers hold
		}
		_, text := p.do(p.newRequest(method, "/pacs/studies", body))
		f := parseErrorBody(p.t, text)
		cause, _ := f.Details["cause"].(string)
		if message := f.Message + ": " + cause; f.ErrorCode != code || !strings.Contains(message, wantText) || !strings.Contains(f.Troubleshooting[0], hint) {
			p.t.Errorf("%s, %s: %s %s\n%q", name, method, f.ErrorCode, message, f.Troubleshooting)
		}
	}
}

// tls10ServerHello is a ServerHello of TLS 1.0 (RFC 2246, 7.4.1.3).
var tls10ServerHello = "\x16\x03\x01\x00\x2a\x02\x00\x00\x26\x03\x01" + strings.Repeat("r", 32) + "\x00\xc0\x13\x00"

func TestDial_FailureIncludesAdvice(t *testing.T) {
	t.Setenv("http_proxy", "")
	respondingWith := func(response string) string {
		return startRawServer(t, func(conn net.Conn) {
			conn.Read(make([]byte, 4096))
			if io.WriteString(conn, response); response != "" {
				io.Copy(io.Discard, conn)
			}
		})
	}
	silent := startRawServer(t, func(conn net.Conn) { io.Copy(io.Discard, conn) })
	endless := startRawServer(t, func(conn net.Conn) {
		for _, err := io.WriteString(conn, "HTTP/1.1 200 OK\r\n"); err == nil; {
			_, err = io.WriteString(conn, "X: "+strings.Repeat("y", 1000)+"\r\n")
		}
	})
	mail := startRawServer(t, func(conn net.Conn) { // It stops reading, because a complete upload would be reported as possibly stored.
		conn.Read(make([]byte, 4096))
		io.WriteString(conn, "220 mail.example ESMTP\r\n")
		<-t.Context().Done()
	})
	gone := freeport.ClosedServer().Listener
	r := newFixture(t, respondWith(200))
	for name, c := range map[string]struct {
		url, proxy         string
		code, phrase, hint string
	}{
		"no HTTP":                  {"http://" + mail, "", "NET-002", "did not send a complete response", "port of Url"},
		"the connection ends":      {"http://" + respondingWith(""), "", "NET-002", "was interrupted", "port of Url"},
		"TLS ends":                 {"https://" + respondingWith(""), "", "NET-002", "was interrupted", "port of Url"},
		"TLS 1.0":                  {"https://" + respondingWith(tls10ServerHello), "", "NET-003", "version", "upgrade the server"},
		"a long hello is dropped":  {"https://" + silent, "", "NET-001", "in time", "LegacyTLS"},
		"nobody listens":           {"http://" + gone.Addr().String(), "", "NET-002", "could not be reached", "check the URL"},
		"the proxy is away":        {"https://pacs.invalid", gone.Addr().String(), "NET-002", "proxy could not be reached", "HttpProxy"},
		"the proxy is unreadable":  {"https://pacs.invalid", "http://user@", "NET-002", "proxy cannot be used", "HttpProxy"},
		"the proxy wants a word":   {"https://pacs.invalid", respondingWith("HTTP/1.1 407 No\r\n\r\n"), "NET-002", "status 407", "password"},
		"the proxy wants NTLM":     {"https://pacs.invalid", respondingWith("HTTP/1.1 407 No\r\nProxy-Authenticate: NTLM\r\n\r\n"), "NET-002", "status 407", "Cntlm"},
		"the proxy hangs up":       {"https://pacs.invalid", respondingWith(""), "NET-002", "proxy could not be reached", "HttpProxy"},
		"the proxy is silent":      {"https://pacs.invalid", silent, "NET-002", "proxy could not be reached", "HttpProxy"},
		"a SOCKS proxy is silent":  {"http://pacs.invalid", "socks5h://" + silent, "NET-002", "proxy could not be reached", "HttpProxy"},
		"the proxy does not end":   {"https://pacs.invalid", endless, "NET-002", "proxy could not be reached", "HttpProxy"},
		"the host behind is down":  {"https://pacs.invalid", respondingWith("HTTP/1.1 503 No\r\n\r\n"), "NET-002", "status 503", "host and port in Url"},
		"the proxy does not allow": {"https://pacs.invalid", respondingWith("HTTP/1.1 403 No\r\n\r\n"), "NET-002", "status 403", "no_proxy"},
	} {
		cfg := TransportConfig{SkipVerify: true, Proxy: c.proxy}
		if strings.HasSuffix(c.url+c.proxy, silent) {
			cfg.ConnectTimeout = 100 * time.Millisecond
			// The timeout must end the step after the TCP handshake, even on a slow machine.
			cfg.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				return new(net.Dialer).DialContext(context.WithoutCancel(ctx), network, addr)
			}
		}
		r.setUpstream(c.url, cfg)
		r.wantNetworkFailure(name, c.code, c.phrase, c.hint)
	}
}

// The proxy accepts the same tunnel responses as libcurl.
func TestDial_TunnelsThroughHTTPAndSOCKSProxies(t *testing.T) {
	archive := httptest.NewTLSServer(respondWith(http.StatusNoContent))
	defer archive.Close()
	startTunnelProxy := func(answers ...string) string {
		return startRawServer(t, func(conn net.Conn) {
			for _, answer := range answers {
				conn.Read(make([]byte, 4096))
				io.WriteString(conn, answer)
			}
			archiveConn, err := new(net.Dialer).DialContext(t.Context(), "tcp", archive.Listener.Addr().String())
			if err == nil {
				defer archiveConn.Close()
				go io.Copy(archiveConn, conn)
				io.Copy(conn, archiveConn)
			}
		})
	}
	r := newFixture(t, respondWith(500))
	for _, proxy := range []string{
		startTunnelProxy("HTTP/1.1 200 Connection established\r\n\r\n"),
		startTunnelProxy("HTTP/1.0 201 Yes\r\nX[0]: y\r\n\r\n"),
		"socks5://" + startTunnelProxy("\x05\x00", "\x05\x00\x00\x01\x7f\x00\x00\x01\x00\x50"),
	} {
		r.setUpstream("https://pacs.invalid", TransportConfig{SkipVerify: true, Proxy: proxy})
		resp, body := r.get("/pacs/studies")
		if resp.StatusCode != http.StatusNoContent {
			t.Errorf("%s: %d %s", proxy, resp.StatusCode, body)
		}
	}
}

// The certificates have the defects that are typical of old archives. openssl signs them with one
// CA.
func TestDial_InvalidCertificateIsExplained(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	runOpenSSL(t, dir, "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.pem -days 2 -subj /CN=authority")
	r := newFixture(t, respondWith(200))
	for _, c := range []struct{ request, signed, hint string }{
		{"", "-set_serial 7", "subjectAltName"},
		{" -addext subjectAltName=IP:127.0.0.1", "-set_serial -7", "RFC 5280"},
		{" -addext subjectAltName=IP:127.0.0.1", "-set_serial 7 -sha1", "SHA-1"},
	} {
		runOpenSSL(t, dir,
			"req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out csr -subj /CN=127.0.0.1"+c.request,
			"x509 -req -in csr -CA ca.pem -CAkey ca.key -days 2 -copy_extensions copy -out cert.pem "+c.signed)
		own := serverCertificate(t, at("cert.pem"), at("key"))
		remote := startRawServer(t, func(conn net.Conn) {
			secure := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{own}, MinVersion: tls.VersionTLS12})
			secure.Read(make([]byte, 4096))
			io.WriteString(secure, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		})
		r.setUpstream("https://"+remote, TransportConfig{CAFile: at("ca.pem")})
		r.wantNetworkFailure(c.signed, "NET-003", "certificate", c.hint)
		if c.hint == "SHA-1" { // This hint also suggests trusting the certificate itself.
			r.setUpstream("https://"+remote, TransportConfig{CAFile: at("cert.pem")})
			resp, _ := r.get("/pacs/studies")
			wantEqual(t, "this very certificate", resp.StatusCode, http.StatusOK)
		}
	}
}

// serverCertificate loads a certificate without parsing it, because crypto/tls would reject it.
func serverCertificate(t *testing.T, certificate, key string) tls.Certificate {
	t.Helper()
	read := func(file string) []byte {
		text, err := os.ReadFile(file)
		must(t, err)
		block, _ := pem.Decode(text)
		return block.Bytes
	}
	private, err := x509.ParsePKCS8PrivateKey(read(key))
	must(t, err)
	return tls.Certificate{Certificate: [][]byte{read(certificate)}, PrivateKey: private}
}

// The watchdog can end an upload before any of its bytes have been read.
func TestDial_UploadTimesOutWhileConnecting(t *testing.T) {
	inVirtualTime(t, respondWith(200), time.Second, func(t *testing.T, r *proxyFixture) {
		r.setUpstream("http://10.0.0.9", TransportConfig{dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
		wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
	})
}
