package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/keypair"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/textfile"
)

// maxPEM limits the size of a PEM file. The system's whole CA bundle has 230 KiB.
const maxPEM = 4 << 20

func newClientTLSConfig(cfg TransportConfig) (*tls.Config, error) {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		NextProtos:         []string{"http/1.1"},
		ClientSessionCache: tls.NewLRUClientSessionCache(0), // Connections are short-lived, so resumption pays off.
		InsecureSkipVerify: cfg.SkipVerify,                  //nolint:gosec // the operator's VerifySSL false; package config warns about it
	}
	if cfg.Legacy {
		enableLegacyTLS(c)
	}
	if cfg.CertFile != "" {
		pair, err := loadClientCertificate(cfg)
		if err != nil {
			return nil, err
		}
		// Send the certificate even if the server lists other CAs. libcurl does so too, and some
		// servers list no CA that matches.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	if cfg.SkipVerify {
		return c, nil
	}
	if reason := cfg.Unverifiable; reason != nil {
		c.InsecureSkipVerify = true // VerifyConnection rejects the certificate instead, with a more helpful error.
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
func ReadCA(files *safefile.DebouncedReader, file string) (*x509.CertPool, error) {
	pem, err := files.Read(file, maxPEM)
	if err != nil {
		return nil, fmt.Errorf("cannot read CA file: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(textfile.DecodePEM(pem)) {
		return nil, fmt.Errorf("CA file %s contains no PEM certificate; it must contain a -----BEGIN CERTIFICATE----- block", file)
	}
	return pool, nil
}

// loadClientCertificate reads the client certificate and its key.
func loadClientCertificate(cfg TransportConfig) (tls.Certificate, error) {
	certificate, err := cfg.Files.Read(cfg.CertFile, maxPEM)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("cannot read CertificateFile: %w", err)
	}
	var key []byte
	if cfg.KeyFile != "" {
		if key, err = cfg.Files.Read(cfg.KeyFile, maxPEM); err != nil {
			return tls.Certificate{}, fmt.Errorf("cannot read CertificateKeyFile: %w", err)
		}
	}
	pair, err := keypair.Parse(certificate, key, cfg.KeyPassword)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("CertificateFile %s: %w", cfg.CertFile, err)
	}
	return pair, nil
}

// enableLegacyTLS lets a client reach servers from before 2015. It allows RSA key exchange, which
// has no forward secrecy. It offers only the classic curves, so that the ClientHello fits into one
// packet. It also allows one renegotiation, which IIS and Azure API Management use to request a
// client certificate.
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

// underlyingTLSError returns the real reason for the failure of a TLS connection, or err if it
// finds none. With TLS 1.3, a server rejects a client certificate after the client has finished its
// handshake and begun the upload. net/http then reports only the failed write, but a read from the
// connection still returns the alert. In the same way, a read returns the timeout of a dead network
// path (see package tcpwatch) after net/http has closed the connection during an upload.
func underlyingTLSError(conn net.Conn, err error) error {
	if t, ok := conn.(*lenientConn); ok {
		conn = t.Conn
	}
	if t, ok := conn.(*batchingConn); ok {
		conn = t.Conn
	}
	c, secure := conn.(*tls.Conn)
	if !secure || netutil.IsTLS(err) {
		return err
	}
	c.NetConn().Close() //nolint:errcheck // closed so that the read below cannot block
	if _, readErr := c.Read(make([]byte, 1)); readErr != nil && (netutil.IsTLS(readErr) || netutil.IsTimeout(readErr)) {
		return readErr
	}
	return err
}

// The alerts that have a hint of their own (RFC 8446, 6.2; 100: RFC 5246, 7.2.2).
var (
	alertsProtocolVersion       = []tls.AlertError{70}
	alertsNoRenegotiation       = []tls.AlertError{100}
	alertsUnrecognizedName      = []tls.AlertError{112}
	alertsNoApplicationProtocol = []tls.AlertError{120}
)

// tlsHint returns advice for a failed TLS connection to an archive.
func tlsHint(err error) hint.Hint {
	if h := netutil.TLSHint(err, "server", "Url", hint.ArchiveCA); h != (hint.Hint{}) {
		return h
	}
	switch {
	case netutil.HasTLSAlert(err, netutil.ClientCertAlerts):
		return hint.New("the server requires a client certificate, or rejects this one", "check CertificateFile and CertificateKeyFile")
	case netutil.HasTLSAlert(err, alertsNoRenegotiation):
		return hint.New("the server asks for a client certificate after the handshake", "set LegacyTLS, CertificateFile and CertificateKeyFile, or configure the server to ask during the handshake")
	case netutil.HasTLSAlert(err, alertsNoApplicationProtocol):
		return hint.New("the server supports only HTTP/2", "enable HTTP/1.1 on the server")
	case netutil.HasTLSAlert(err, alertsProtocolVersion), strings.Contains(err.Error(), "unsupported protocol version"):
		return hint.New("the server does not support TLS version 1.2 or newer", "upgrade the server")
	case netutil.HasTLSAlert(err, alertsUnrecognizedName):
		return hint.New("the server does not recognize the host name", "check the host in Url")
	case netutil.HasTLSAlert(err, netutil.HandshakeFailureAlerts):
		return hint.New("the server offers no supported cipher, or requires a client certificate", "set CertificateFile and CertificateKeyFile, or set LegacyTLS for a server from before 2015 (servers with only DHE ciphers are not supported)")
	}
	return hint.New("check the host name and the validity dates of the server's certificate", "for a private CA, set "+hint.ArchiveCA+" to the CA's file")
}
