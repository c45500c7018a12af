package proxy

import (
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/netx/tcpwatch"
)

func newTLSArchive(t *testing.T) (*httptest.Server, string) {
	t.Helper()
	s := httptest.NewTLSServer(respondWith(200))
	t.Cleanup(s.Close)
	file := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	return s, file
}

func TestTransport_VerifiesCertificatesByDefault(t *testing.T) {
	remote, ca := newTLSArchive(t)
	r := newFixture(t, respondWith(200))
	r.archive.Close()
	for name, c := range map[string]struct {
		cfg    TransportConfig
		status int
	}{
		"system's CAs": {TransportConfig{}, http.StatusBadGateway},
		"CA file":      {TransportConfig{CAFile: ca}, 200},
		"skip":         {TransportConfig{SkipVerify: true}, 200},
	} {
		r.setUpstream(remote.URL, c.cfg)
		resp, body := r.get("/pacs/studies")
		wantEqual(t, name, resp.StatusCode, c.status)
		if c.status != 200 {
			f := parseErrorBody(t, body)
			wantEqual(t, name, f.ErrorCode, "NET-003")
			wantEqual[any](t, "documented status", f.Details["http_status"], 495.0)
		}
	}
}

func TestTransport_WatchesForDeadPaths(t *testing.T) {
	remote := httptest.NewServer(respondWith(200))
	defer remote.Close()
	transport, err := NewPlainTransport(TransportConfig{})
	must(t, err)
	conn, err := transport.DialContext(t.Context(), "tcp", remote.Listener.Addr().String())
	must(t, err)
	defer conn.Close()
	if _, watched := conn.(*lingeringConn).Conn.(*tcpwatch.Conn); !watched {
		t.Errorf("%T is not watched", conn)
	}
}

func TestTransport_RefusesUnusableFiles(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty.pem")
	must(t, os.WriteFile(empty, nil, 0o600))
	for name, cfg := range map[string]TransportConfig{
		"missing": {CAFile: empty + ".no"}, "empty": {CAFile: empty},
	} {
		if _, err := NewTransport(cfg); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// Proxy settings that libcurl accepts must work. An invalid setting fails each request, but not
// NewTransport.
func TestTransport_ReadsTheProxyAsLibcurl(t *testing.T) {
	t.Setenv("http_proxy", "")
	for proxy, want := range map[string]string{`DOMAIN\svc:100%@`: `DOMAIN\svc:100%`, "http://svc:p@ss%40:%@": "svc:p@ss@:%"} {
		var got string
		l := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			r.Header.Set("Authorization", r.Header.Get("Proxy-Authorization"))
			user, password, _ := r.BasicAuth()
			got = user + ":" + password
		}))
		defer l.Close()
		transport, err := NewTransport(TransportConfig{Proxy: proxy + l.Listener.Addr().String()})
		must(t, err)
		defer transport.CloseIdleConnections()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://remote.example/x", nil)
		must(t, err)
		resp, err := transport.RoundTrip(req)
		must(t, err)
		must(t, resp.Body.Close())
		if got != want {
			t.Errorf("%s: the proxy got %q, want %q", proxy, got, want)
		}
	}
	transport, err := NewTransport(TransportConfig{Proxy: "http://user:canary@"})
	must(t, err)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://remote.example/x", nil)
	must(t, err)
	if _, err = transport.RoundTrip(req); err == nil || strings.Contains(err.Error(), "canary") || !strings.Contains(err.Error(), "HttpProxy") {
		t.Errorf("got %v", err)
	}
}

func TestTransport_UsesOrthancsProxyAndSparesLoopback(t *testing.T) {
	t.Setenv("http_proxy", "")
	transport, err := NewPlainTransport(TransportConfig{Proxy: "user:pw@proxy.example:3128"})
	must(t, err)
	for target, proxied := range map[string]string{
		"http://remote.example/x": "http://user:pw@proxy.example:3128", "https://remote.example/x": "http://user:pw@proxy.example:3128",
		"http://127.0.0.1:8042/": "", "http://localhost/": "",
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, target, nil)
		must(t, err)
		u, err := transport.Proxy(req)
		must(t, err)
		got := ""
		if u != nil {
			got = u.String()
		}
		wantEqual(t, target, got, proxied)
	}
}

// A server that closes a connection with unread bytes makes the proxy's writes fail, although its
// 401 can already be read.
func TestTransport_ResponseBeforeAConnectionResetIsRead(t *testing.T) {
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			io.ReadFull(c, make([]byte, 4096))
			io.WriteString(c, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
			c.Close() // The unread bytes cause a TCP reset.
		}
	}()
	r := newFixture(t, respondWith(200))
	r.setUpstream("http://"+l.Addr().String(), TransportConfig{})
	// The upload must not fit into the socket buffers. Otherwise no write fails, and the next request
	// may reuse the connection that the server is about to close.
	const uploadBytes = 32 << 20
	for range 20 {
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(uploadBytes))))
		wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
		wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "AUTH-001")
	}
}
