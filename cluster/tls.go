package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

// These ALPN names select one of the two protocols on the TCP port. They include a version, so that
// a later version can be served on the same port.
const (
	alpnGossip = "orthanc-oauth-gossip/1"
	alpnHTTP   = "http/1.1"
)

// These timeouts bound connection setup. Three seconds are three round trips on the slowest
// supported links (chaos/faults.md, 15).
const (
	handshakeTimeout = 3 * time.Second
	dialTimeout      = 5 * time.Second
)

var (
	// errProtocol means that the two sides have no ALPN protocol in common. TLS itself accepts a
	// client that offers no protocol at all.
	errProtocol = errors.New("the peer and this instance have no gossip protocol version in common; run the same version on both")

	// errOtherInstance means that a different instance responded at a member's address, so the
	// known instance is gone.
	errOtherInstance = errors.New("the peer has been restarted or replaced, and a new instance now responds at its address")

	// errSelf means that an address turned out to belong to this instance.
	errSelf = errors.New("the peer's address leads back to this instance")
)

// serverTLS returns the listener's TLS configuration for one keyring.
func serverTLS(keyRing *keyring) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{alpnGossip, alpnHTTP},
		ClientAuth:             tls.RequireAnyClientCert, // VerifyConnection verifies the certificate.
		SessionTicketsDisabled: true,                     // A resumed session would outlive the removal of its secret.
		Certificates:           []tls.Certificate{keyRing.leaf},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != alpnGossip && cs.NegotiatedProtocol != alpnHTTP {
				return errProtocol
			}
			return keyRing.verifyChain(cs.PeerCertificates, x509.ExtKeyUsageClientAuth)
		},
	}
}

// clientTLS returns the TLS configuration for dialling with one protocol. It does not check which
// instance responds, so the caller must do that after the handshake. A check during the handshake
// would send a TLS alert, which the other side would report as a wrong secret.
func clientTLS(keyRing *keyring, protocol string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{protocol},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies the chain.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &keyRing.leaf, nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != protocol {
				return errProtocol
			}
			return keyRing.verifyChain(cs.PeerCertificates, x509.ExtKeyUsageServerAuth)
		},
	}
}

// handshake authenticates a connection within handshakeTimeout and returns the peer's instance id.
// With the derived CA the id comes from the certificate, which only a node with the secret can have
// signed. With a PKI it comes from the key ring proof. On failure, handshake closes the connection.
func (k *keyring) handshake(ctx context.Context, c *tls.Conn, side string) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err = c.HandshakeContext(ctx); err == nil {
		if id = c.ConnectionState().PeerCertificates[0].Subject.CommonName; !k.derivedCA {
			id, err = k.exchangeProofs(ctx, c, side)
		}
	}
	if err != nil {
		_ = c.NetConn().Close() // TLS has already sent its alert, and c.Close could block on the peer.
	}
	return id, err
}

// roundTripsPerDial returns the number of round trips in a dial: one for TCP, one for TLS 1.3, and with a
// PKI one for the key ring proof.
func (k *keyring) roundTripsPerDial() time.Duration {
	if k.derivedCA {
		return 2
	}
	return 3
}

// refusalReason classifies the error of a failed connection as a metric label.
func (k *keyring) refusalReason(err error) string {
	var op *net.OpError
	switch {
	case errors.Is(err, errWrongKey):
		return refusedKey
	case errors.Is(err, errCertificate):
		return refusedCertificate
	case errors.As(err, &op) && op.Op == "remote error" && k.derivedCA:
		return refusedKey // The other side sent an alert, so it did not trust our certificate.
	case errors.As(err, &op) && op.Op == "remote error":
		return refusedCertificate
	case errors.Is(err, errSelf), errors.Is(err, errOtherInstance):
		return refusedInstance
	case netutil.IsTimeout(err):
		return refusedTimeout
	default:
		return refusedProtocol
	}
}
