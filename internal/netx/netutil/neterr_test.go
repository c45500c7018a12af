package netutil_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/testkit/freeport"
)

// failure is what a client is told by a server of ours. Change adapts the two
// sides, which would understand each other otherwise.
func failure(t *testing.T, change func(client, server *tls.Config)) error {
	t.Helper()
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	client := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: "example.com"}
	change(client, s.TLS)
	s.StartTLS()
	t.Cleanup(s.Close)
	if client.RootCAs == nil {
		client.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	}
	return get(t, s.URL, &http.Transport{TLSClientConfig: client})
}

func get(t *testing.T, url string, by *http.Transport) error {
	t.Helper()
	t.Cleanup(by.CloseIdleConnections)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := by.RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

// silent is the address of a server that accepts and says nothing.
func silent(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// shut is what a TLS connection says that we have closed for writing.
func shut(t *testing.T) error {
	t.Helper()
	s := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(s.Close)
	d := tls.Dialer{Config: s.Client().Transport.(*http.Transport).TLSClientConfig}
	conn, err := d.DialContext(t.Context(), "tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.(*tls.Conn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	_, err = conn.Write([]byte("more"))
	return err
}

// kinds is what the three functions should say of an error.
type kinds struct{ tls, timeout, dial bool }

func TestErrors_AreTold(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	gone := freeport.Gone()
	ended, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	var dialer net.Dialer
	_, dialEnded := dialer.DialContext(ended, "tcp", silent(t))
	_, plaintext := (&tls.Dialer{}).DialContext(t.Context(), "tcp", plain.Listener.Addr().String())

	cases := []struct {
		name string
		err  error
		want kinds
	}{
		{"none", nil, kinds{}},
		{"understood", failure(t, func(_, _ *tls.Config) {}), kinds{}},
		{"unknown authority", failure(t, func(c, _ *tls.Config) { c.RootCAs = x509.NewCertPool() }), kinds{tls: true}},
		{"another host", failure(t, func(c, _ *tls.Config) { c.ServerName = "pacs.invalid" }), kinds{tls: true}},
		{"expired", failure(t, func(c, _ *tls.Config) { c.Time = func() time.Time { return time.Now().AddDate(200, 0, 0) } }), kinds{tls: true}},
		{"our certificate is required", failure(t, func(_, s *tls.Config) { s.ClientAuth = tls.RequireAnyClientCert }), kinds{tls: true}},
		{"no common version", failure(t, func(c, s *tls.Config) { c.MaxVersion, s.MinVersion = tls.VersionTLS12, tls.VersionTLS13 }), kinds{tls: true}},
		{"we have closed it", shut(t), kinds{}},
		{"plaintext answers TLS", plaintext, kinds{tls: true}},
		{"http answers https", get(t, "https://"+plain.Listener.Addr().String(), &http.Transport{}), kinds{tls: true}},
		{"silence in a handshake", get(t, "https://"+silent(t), &http.Transport{TLSHandshakeTimeout: time.Millisecond}), kinds{timeout: true}},
		{"silence after a request", get(t, "http://"+silent(t), &http.Transport{ResponseHeaderTimeout: time.Millisecond}), kinds{timeout: true}},
		{"the time to dial is over", dialEnded, kinds{timeout: true, dial: true}},
		{"nobody listens", get(t, gone.URL, &http.Transport{}), kinds{dial: true}},
		{"no such host", fmt.Errorf("send: %w", &net.DNSError{Err: "no such host", Name: "pacs.invalid", IsNotFound: true}), kinds{dial: true}},
		{"the proxy is away", &net.OpError{Op: "proxyconnect", Net: "tcp", Err: errors.New("refused")}, kinds{dial: true}},
		{"a context's deadline", fmt.Errorf("send: %w", context.DeadlineExceeded), kinds{timeout: true}},
		{"a caller who left", context.Canceled, kinds{}},
		{"a broken connection", &net.OpError{Op: "read", Net: "tcp", Err: io.ErrUnexpectedEOF}, kinds{}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if got := (kinds{netutil.IsTLS(c.err), netutil.IsTimeout(c.err), netutil.IsDial(c.err)}); got != c.want {
				t.Errorf("%v: got %+v, want %+v", c.err, got, c.want)
			}
		})
	}
}
