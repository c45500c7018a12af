package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/url"
	"os"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/netx/dnscache"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/netx/tcpwatch"
	"orthanc-oauth/internal/util/safefile"
)

// TransportConfig says how to reach one DICOMweb server. Zero durations mean the
// defaults.
type TransportConfig struct {
	SkipVerify bool   // VerifySSL false, or Orthanc's HttpsVerifyPeers false
	CAFile     string // PEM; VerifySSL's file, else Orthanc's HttpsCACertificates; empty: the system's
	CertFile   string // PEM client certificate, for a server that requires one; may be empty
	KeyFile    string // the certificate's private key; empty if it is in CertFile
	Legacy     bool   // LegacyTLS: allow the ciphers and the renegotiation that old servers need

	Files *safefile.DebouncedReader // reads the files above once they have stopped changing; if nil, they are read immediately

	KeyPassword string // decrypts KeyFile, if it is encrypted
	Proxy       string // Orthanc's HttpProxy, as libcurl reads it; empty: http_proxy, https_proxy and no_proxy of the environment

	SystemCAs *x509.CertPool // used if CAFile is empty; nil means the pool of crypto/x509

	// Unverifiable, if not nil, says why no CA is available. Every certificate is then rejected
	// with this error, and CAFile is not read.
	Unverifiable error

	ConnectTimeout time.Duration // applies separately to DNS plus TCP, to a proxy tunnel and to TLS; default 30 s
	HeaderTimeout  time.Duration // for identity providers: from the end of the request to the response header

	dial func(ctx context.Context, network, addr string) (net.Conn, error) // replaces the TCP dialer of package tcpwatch in tests
}

// NewTransport returns a transport for one DICOMweb server. It uses HTTP/1.1, because one study for
// each connection is faster than HTTP/2's flow control and needs less memory. Wrap it in a
// netutil.ExplainingTransport, so that its errors name an ambiguous proxy variable.
func NewTransport(cfg TransportConfig) (*http.Transport, error) {
	t, err := NewPlainTransport(cfg)
	if err != nil {
		return nil, err
	}
	dialer := &archiveDialer{
		dialTCP: t.DialContext, selectProxy: t.Proxy, tls: t.TLSClientConfig, handshakeTimeout: t.TLSHandshakeTimeout,
		pool: newBufferPool(), recordBuffers: newRecordBufferPool(),
	}
	t.DialContext, t.DialTLSContext, t.Proxy = dialer.dialPlain, dialer.dialTLS, dialer.forwardingProxy
	if cfg.Proxy == "" && !netutil.HasProxyVariable() {
		t.Proxy = nil // Otherwise every request would read the environment again.
	}
	return t, nil
}

// NewPlainTransport is like NewTransport, but leaves tunnels, TLS and response parsing to net/http.
// It is used for identity providers and for connectivity checks.
func NewPlainTransport(cfg TransportConfig) (*http.Transport, error) {
	tlsConfig, err := newClientTLSConfig(cfg)
	if err != nil {
		return nil, err
	}
	connectTimeout := orDefault(cfg.ConnectTimeout, dnscache.LookupTimeout)
	dialTCP := cfg.dial
	if dialTCP == nil {
		dialTCP = tcpwatch.Dialer(connectTimeout)
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialTCP(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return newLingeringConn(conn), nil
	}
	return &http.Transport{
		Proxy:                  proxyFunc(cfg.Proxy),
		DialContext:            dial,
		OnProxyConnectResponse: checkConnectResponse,
		TLSClientConfig:        tlsConfig,
		TLSNextProto:           map[string]func(string, *tls.Conn) http.RoundTripper{},
		TLSHandshakeTimeout:    connectTimeout,
		ExpectContinueTimeout:  expectContinueTimeout,
		ResponseHeaderTimeout:  cfg.HeaderTimeout,
		// Orthanc has 50 HTTP threads by default, and each thread that finds no idle connection
		// pays for a TLS handshake.
		MaxIdleConnsPerHost:    64,
		IdleConnTimeout:        idleConnTimeout,
		DisableCompression:     true, // Pixel data does not shrink, and Content-Length must be preserved.
		MaxResponseHeaderBytes: maxHeaderBytes,
	}, nil
}

func orDefault[T int64 | time.Duration](n, fallback T) T {
	if n > 0 {
		return n
	}
	return fallback
}

// proxyFunc returns the function that selects the HTTP proxy for a request. As with libcurl, an
// invalid proxy setting fails each request instead of the start-up.
func proxyFunc(configured string) func(*http.Request) (*url.URL, error) {
	selectProxy := netutil.ProxyFunc(configured)
	return func(req *http.Request) (*url.URL, error) {
		proxy, err := selectProxy(req)
		if err != nil {
			hints := []string{err.Error()}
			if ambiguity := netutil.FindProxyAmbiguity(req.URL, configured, os.Getenv); ambiguity != nil {
				hints = append(hints, ambiguity.String()) // The address may be valid for the program that ALL_PROXY is meant for.
			}
			return nil, &problem.Problem{Code: problem.CodeConnection, Message: "the HTTP proxy cannot be used, because its configured address is not valid", CauseKind: cause.InvalidProxy, Hints: hints, Err: err, Side: problem.SideArchive, Result: problem.ResultUnreachable}
		}
		return proxy, nil
	}
}
