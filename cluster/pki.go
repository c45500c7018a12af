package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"

	"orthanc-oauth/internal/netx/netutil"
)

// PKI names the files of an operator's own certificates, which then replace the
// derived CA and are verified against the real time. They are demanded beside a
// secret of the ring, not in place of it: packets stay sealed with its keys, and
// each connection begins with a proof that both sides hold one.
type PKI struct {
	CAFile   string // certificates that sign peers, PEM
	CertFile string // this node's certificate for client and server use, PEM
	KeyFile  string // its key, PEM

	// PeerName is the DNS name that every instance's certificate carries among
	// its subject alternative names, so that one of the same CA which is meant
	// for something else is none of the cluster's. It must be in the certificate
	// as it is here, whatever the case: a certificate's wildcard does not stand
	// for it. "*." in front allows any one label there. It may be empty with
	// AllowInsecure only.
	PeerName string
}

// ErrNoPeerName says that any certificate of the operator's CA would do.
var ErrNoPeerName = errors.New("an own PKI needs PeerName, the DNS name that every instance's certificate carries")

// validate returns what is wrong with the name.
func (p *PKI) validate(insecure bool) error {
	switch {
	case p == nil, p.PeerName == "" && insecure:
		return nil
	case p.PeerName == "":
		return ErrNoPeerName
	case !netutil.IsPattern(p.PeerName):
		return fmt.Errorf("PeerName %q is not a DNS name, nor one with *. in front", p.PeerName)
	}
	return nil
}

// loadPKI reads an operator's files.
func (s *keyring) loadPKI(pki *PKI) error {
	pem, err := os.ReadFile(pki.CAFile)
	if err != nil {
		return fmt.Errorf("cluster CA: %w", err)
	}
	if !s.roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("cluster CA %s: no certificate in PEM", pki.CAFile)
	}
	if s.leaf, err = tls.LoadX509KeyPair(pki.CertFile, pki.KeyFile); err != nil {
		return fmt.Errorf("cluster certificate: %w", err)
	}
	s.peerName = pki.PeerName
	// All others would refuse it, each with a line of log and none with the file.
	if err := s.checkPeerName(s.leaf.Leaf); err != nil {
		return fmt.Errorf("cluster certificate %s: %w", pki.CertFile, err)
	}
	return nil
}

// errCertificate says that a certificate is not what the operator's PKI demands.
var errCertificate = errors.New("certificate not accepted")

// verifyPKI checks a peer's chain for one use, at the real time, and its name.
func (s *keyring) verifyPKI(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return errCertificate
	}
	opts := x509.VerifyOptions{
		Roots:         s.roots,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   s.now(),
		KeyUsages:     []x509.ExtKeyUsage{use},
	}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return fmt.Errorf("%w: %w", errCertificate, err)
	}
	return s.checkPeerName(chain[0])
}

// maxNamesInError is how many of a certificate's names an error repeats.
const maxNamesInError = 3

// checkPeerName reports a certificate without the name that is demanded.
func (s *keyring) checkPeerName(leaf *x509.Certificate) error {
	matches := func(name string) bool { return netutil.Match(s.peerName, name) }
	if s.peerName == "" || slices.ContainsFunc(leaf.DNSNames, matches) {
		return nil
	}
	return fmt.Errorf("%w: PeerName demands the DNS name %q, and it carries %q; issue it with that name",
		errCertificate, s.peerName, leaf.DNSNames[:min(len(leaf.DNSNames), maxNamesInError)])
}
