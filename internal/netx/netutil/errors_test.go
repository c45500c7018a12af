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
	"orthanc-oauth/internal/testkit/noreset"
)

// tlsFailure returns the error of a request to a local TLS server. The request would succeed unless
// change makes the two configurations incompatible.
func tlsFailure(t *testing.T, change func(client, server *tls.Config)) error {
	t.Helper()
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Listener = noreset.OnWindows(s.Listener)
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

func get(t *testing.T, url string, transport *http.Transport) error {
	t.Helper()
	t.Cleanup(transport.CloseIdleConnections)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := transport.RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

// silentServerAddr returns the address of a server that accepts connections and never responds.
func silentServerAddr(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// writeAfterCloseError returns the error from writing to a TLS connection after CloseWrite.
func writeAfterCloseError(t *testing.T) error {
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

// errorKinds holds the results of IsTLS, IsTimeout and IsDial for an error.
type errorKinds struct{ tls, timeout, dial bool }

func TestErrors_AreClassified(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	gone := freeport.ClosedServer()
	ended, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	var dialer net.Dialer
	_, dialEnded := dialer.DialContext(ended, "tcp", silentServerAddr(t))
	_, plaintext := (&tls.Dialer{}).DialContext(t.Context(), "tcp", plain.Listener.Addr().String())

	cases := []struct {
		name string
		err  error
		want errorKinds
	}{
		{"none", nil, errorKinds{}},
		{"successful handshake", tlsFailure(t, func(_, _ *tls.Config) {}), errorKinds{}},
		{"unknown authority", tlsFailure(t, func(c, _ *tls.Config) { c.RootCAs = x509.NewCertPool() }), errorKinds{tls: true}},
		{"another host", tlsFailure(t, func(c, _ *tls.Config) { c.ServerName = "pacs.invalid" }), errorKinds{tls: true}},
		{"expired", tlsFailure(t, func(c, _ *tls.Config) { c.Time = func() time.Time { return time.Now().AddDate(200, 0, 0) } }), errorKinds{tls: true}},
		{"our certificate is required", tlsFailure(t, func(_, s *tls.Config) { s.ClientAuth = tls.RequireAnyClientCert }), errorKinds{tls: true}},
		{"no common version", tlsFailure(t, func(c, s *tls.Config) { c.MaxVersion, s.MinVersion = tls.VersionTLS12, tls.VersionTLS13 }), errorKinds{tls: true}},
		{"we have closed it", writeAfterCloseError(t), errorKinds{}},
		{"plaintext answers TLS", plaintext, errorKinds{tls: true}},
		{"http answers https", get(t, "https://"+plain.Listener.Addr().String(), &http.Transport{}), errorKinds{tls: true}},
		{"silence in a handshake", get(t, "https://"+silentServerAddr(t), &http.Transport{TLSHandshakeTimeout: time.Millisecond}), errorKinds{timeout: true}},
		{"silence after a request", get(t, "http://"+silentServerAddr(t), &http.Transport{ResponseHeaderTimeout: time.Millisecond}), errorKinds{timeout: true}},
		{"the time to dial is over", dialEnded, errorKinds{timeout: true, dial: true}},
		{"nobody listens", get(t, gone.URL, &http.Transport{}), errorKinds{dial: true}},
		{"no such host", fmt.Errorf("send: %w", &net.DNSError{Err: "no such host", Name: "pacs.invalid", IsNotFound: true}), errorKinds{dial: true}},
		{"the proxy is down", &net.OpError{Op: "proxyconnect", Net: "tcp", Err: errors.New("refused")}, errorKinds{dial: true}},
		{"a context's deadline", fmt.Errorf("send: %w", context.DeadlineExceeded), errorKinds{timeout: true}},
		{"a cancelled request", context.Canceled, errorKinds{}},
		{"a broken connection", &net.OpError{Op: "read", Net: "tcp", Err: io.ErrUnexpectedEOF}, errorKinds{}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if got := (errorKinds{netutil.IsTLS(c.err), netutil.IsTimeout(c.err), netutil.IsDial(c.err)}); got != c.want {
				t.Errorf("%v: got %+v, want %+v", c.err, got, c.want)
			}
		})
	}
}
