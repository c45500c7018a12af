package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/keypair"
	"orthanc-oauth/internal/util/safefile"
)

// maxPEM bounds a PEM file; the system's whole bundle has 230 KiB.
const maxPEM = 4 << 20

func newClientTLSConfig(cfg TransportConfig) (*tls.Config, error) {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		NextProtos:         []string{"http/1.1"},
		ClientSessionCache: tls.NewLRUClientSessionCache(0), // connections are short
		InsecureSkipVerify: cfg.SkipVerify,                  //nolint:gosec // the operator's VerifySSL false, warned about by config
	}
	if cfg.Legacy {
		enableLegacyTLS(c)
	}
	if cfg.CertFile != "" {
		pair, err := loadClientCertificate(cfg)
		if err != nil {
			return nil, err
		}
		// Also to a server that names other authorities: libcurl does so, and some name
		// none that fits.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	if cfg.SkipVerify {
		return c, nil
	}
	if reason := cfg.Unverifiable; reason != nil {
		c.InsecureSkipVerify = true // and refused here, with a reason that says more
		c.VerifyConnection = func(tls.ConnectionState) error { return &tls.CertificateVerificationError{Err: reason} }
		return c, nil
	}
	if cfg.CAFile == "" {
		c.RootCAs = cfg.SystemCAs
		return c, nil
	}
	var err error
	c.RootCAs, err = ReadCA(cfg.Files, cfg.CAFile)
	return c, err
}

// ReadCA returns the certificates of a CA file.
func ReadCA(files *safefile.Steady, file string) (*x509.CertPool, error) {
	pem, err := files.Read(file, maxPEM)
	if err != nil {
		return nil, fmt.Errorf("read CA file: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("CA file %s holds no PEM certificate", file)
	}
	return pool, nil
}

// loadClientCertificate reads what a server that demands a certificate is shown.
func loadClientCertificate(cfg TransportConfig) (tls.Certificate, error) {
	certificate, err := cfg.Files.Read(cfg.CertFile, maxPEM)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("read CertificateFile: %w", err)
	}
	var key []byte
	if cfg.KeyFile != "" {
		if key, err = cfg.Files.Read(cfg.KeyFile, maxPEM); err != nil {
			return tls.Certificate{}, fmt.Errorf("read CertificateKeyFile: %w", err)
		}
	}
	pair, err := keypair.Parse(certificate, key, cfg.KeyPassword)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("CertificateFile %s: %w", cfg.CertFile, err)
	}
	return pair, nil
}

// enableLegacyTLS lets a client reach what was built before 2015: RSA key exchange
// (without forward secrecy), the classic curves alone (a ClientHello of one packet),
// and one renegotiation, as IIS and Azure API Management ask for a certificate.
func enableLegacyTLS(c *tls.Config) {
	for _, s := range tls.CipherSuites() {
		c.CipherSuites = append(c.CipherSuites, s.ID)
	}
	c.CipherSuites = append(c.CipherSuites,
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA)
	c.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}
	c.Renegotiation = tls.RenegotiateOnceAsClient
}

// underlyingTLSError returns why a TLS connection failed, where err only says that it did. With
// TLS 1.3 a server that refuses our certificate says so when for us the handshake is
// over and an upload has begun: net/http then reports the write that failed, and the
// connection remembers the alert. It also remembers that its path was dead (package
// deadpath), where net/http has closed it under an upload.
func underlyingTLSError(conn net.Conn, err error) error {
	if t, ok := conn.(*lenientConn); ok {
		conn = t.Conn
	}
	c, secure := conn.(*tls.Conn)
	if !secure || netutil.IsTLS(err) {
		return err
	}
	c.NetConn().Close() //nolint:errcheck // it has failed, and nothing is waited for
	if _, readErr := c.Read(make([]byte, 1)); readErr != nil && (netutil.IsTLS(readErr) || netutil.IsTimeout(readErr)) {
		return readErr
	}
	return err
}

// The alerts that have a hint of their own (RFC 8446, 6.2; 100: RFC 5246, 7.2.2).
var (
	alertsHandshakeFailure      = []tls.AlertError{40, 71}
	alertsProtocolVersion       = []tls.AlertError{70}
	alertsNoRenegotiation       = []tls.AlertError{100}
	alertsUnrecognizedName      = []tls.AlertError{112}
	alertsNoApplicationProtocol = []tls.AlertError{120}
)

// tlsHint is what an operator does about TLS that failed with a DICOMweb server.
func tlsHint(err error) string {
	if hint := netutil.Hint(err, "server", "Url", "VerifySSL"); hint != "" {
		return hint
	}
	switch {
	case netutil.SaysAlert(err, netutil.RefusedCertificate):
		return "the server demands a client certificate, or does not take this one: CertificateFile and CertificateKeyFile"
	case netutil.SaysAlert(err, alertsNoRenegotiation):
		return "the server demands a client certificate after the handshake: set LegacyTLS, CertificateFile and CertificateKeyFile, or let it ask earlier"
	case netutil.SaysAlert(err, alertsNoApplicationProtocol):
		return "the server speaks HTTP/2 only; this proxy speaks HTTP/1.1, so let it offer that as well"
	case netutil.SaysAlert(err, alertsProtocolVersion), strings.Contains(err.Error(), "unsupported protocol version"):
		return "the server speaks no version of TLS from 1.2 on; it has to be brought up to date"
	case netutil.SaysAlert(err, alertsUnrecognizedName):
		return "the server knows no such host name; check the host in Url"
	case netutil.SaysAlert(err, alertsHandshakeFailure):
		return "no cipher in common, or a client certificate is demanded: CertificateFile and CertificateKeyFile; for a server from before 2015 set LegacyTLS, which helps unless it has DHE ciphers only"
	}
	return "check the server's certificate, its name and its dates; for a private CA set VerifySSL to the CA's file"
}
