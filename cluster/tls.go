package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"time"
)

// The two protocols behind one port. The version is part of the name, so that
// another generation of either can live beside it.
const (
	alpnGossip = "orthanc-oauth-gossip/1"
	alpnHTTP   = "http/1.1"
)

// Timeouts of making a connection. Three seconds are three round trips of the
// longest links supported (testing.md, 15).
const (
	handshakeTimeout = 3 * time.Second
	dialTimeout      = 5 * time.Second
)

var (
	// errProtocol says that a client offered no protocol of ours: TLS itself
	// lets a client through that offers none at all.
	errProtocol = errors.New("no common protocol")

	// errOtherInstance says that another instance answered at a member's address: the
	// one we knew is gone.
	errOtherInstance = errors.New("another instance answered at this address")

	// errSelf says that an address turned out to be our own.
	errSelf = errors.New("this instance answered itself")
)

// serverTLS returns what the listener speaks under one state of the ring.
func serverTLS(sec *keyring) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{alpnGossip, alpnHTTP},
		ClientAuth:             tls.RequireAnyClientCert, // verified below, at an instant of ours
		SessionTicketsDisabled: true,                     // a resumed session would outlive its key's removal
		Certificates:           []tls.Certificate{sec.leaf},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != alpnGossip && cs.NegotiatedProtocol != alpnHTTP {
				return errProtocol
			}
			return sec.verifyChain(cs.PeerCertificates, x509.ExtKeyUsageClientAuth)
		},
	}
}

// clientTLS returns what a dial of one protocol speaks. Which instance answered
// is for dial to check once the handshake is done: an alert in the midst of it
// would tell the other side that its key is wrong.
func clientTLS(sec *keyring, protocol string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{protocol},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does more: the chain at our instant
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &sec.leaf, nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != protocol {
				return errProtocol
			}
			return sec.verifyChain(cs.PeerCertificates, x509.ExtKeyUsageServerAuth)
		},
	}
}

// handshake shakes hands and returns which instance is at the other end, within its
// time, or closes the connection. That is the one that the leaf names, which only a
// holder of the ring can have signed, or that proves itself.
func (s *keyring) handshake(ctx context.Context, c *tls.Conn, side string) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err = c.HandshakeContext(ctx); err == nil {
		if id = c.ConnectionState().PeerCertificates[0].Subject.CommonName; !s.derivedCA {
			id, err = s.exchangeProofs(ctx, c, side)
		}
	}
	if err != nil {
		_ = c.NetConn().Close() // no alert: tls has sent it, and Close would wait for a stranger
	}
	return id, err
}

// roundTrips is how many a dial takes: one for TCP, one for TLS 1.3, one for the
// proof.
func (s *keyring) roundTrips() time.Duration {
	if s.derivedCA {
		return 2
	}
	return 3
}

// refusalReason says in one word why a connection came to nothing, for metrics.
func (s *keyring) refusalReason(err error) string {
	var op *net.OpError
	var ne net.Error
	switch {
	case errors.Is(err, errWrongKey):
		return refusedKey
	case errors.Is(err, errCertificate):
		return refusedCertificate
	case errors.As(err, &op) && op.Op == "remote error" && s.derivedCA:
		return refusedKey // an alert: the other side did not trust ours
	case errors.As(err, &op) && op.Op == "remote error":
		return refusedCertificate
	case errors.Is(err, errSelf), errors.Is(err, errOtherInstance):
		return refusedInstance
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &ne) && ne.Timeout():
		return refusedTimeout
	default:
		return refusedProtocol
	}
}
