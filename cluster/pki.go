package cluster

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/keypair"
	"orthanc-oauth/internal/util/textfile"
)

// PKI names the files of an operator's own certificates. They replace the certificates derived from
// the gossip secret, and are verified against the real time.
//
// A PKI is required in addition to the gossip secret, not instead of it. Packets are still
// encrypted with keys derived from the secret, and each connection begins with a proof that both
// sides have it.
type PKI struct {
	CAFile   string // CA certificates that sign the peers' certificates, PEM
	CertFile string // this node's certificate, for both client and server use, PEM
	KeyFile  string // its private key, PEM

	// PeerName is the DNS name that every node's certificate must have among its subject
	// alternative names. It keeps out certificates that the same CA has issued for other purposes.
	// The comparison ignores case, and a wildcard in a certificate does not match. If PeerName
	// itself starts with "*.", any single label matches in that place. It may be empty only if
	// [Config.AllowInsecure] is set.
	PeerName string
}

// errNoPeerName is returned by New if [PKI.PeerName] is empty, because any certificate from the
// operator's CA would then be accepted.
var errNoPeerName = errors.New("using your own CA requires PeerName, the DNS name in every instance's certificate")

// validate checks PeerName. A nil PKI is valid.
func (p *PKI) validate(insecure bool) error {
	switch {
	case p == nil:
		return nil
	case p.PeerName == "" && insecure:
		return nil
	case p.PeerName == "":
		return errNoPeerName
	case !netutil.IsCertNamePattern(p.PeerName):
		return fmt.Errorf("PeerName %q must be a DNS name, or a wildcard such as *.example.com", p.PeerName)
	}
	return nil
}

// loadPKI reads the operator's CA, certificate and key.
func (k *keyring) loadPKI(pki *PKI) error {
	pem, err := os.ReadFile(pki.CAFile)
	if err != nil {
		return fmt.Errorf("cannot read Gossip.TLS.CAFile: %w", err)
	}
	if !k.roots.AppendCertsFromPEM(textfile.DecodePEM(pem)) {
		return fmt.Errorf("the file %s in Gossip.TLS.CAFile contains no PEM certificate", pki.CAFile)
	}
	if k.leaf, err = keypair.LoadUnencrypted(pki.CertFile, pki.KeyFile); err != nil {
		return fmt.Errorf("cannot load Gossip.TLS.CertFile and Gossip.TLS.KeyFile: %w", err)
	}
	k.peerName = pki.PeerName
	k.certFile = pki.CertFile
	// Fail here with the file's name. Otherwise every peer would reject the certificate and log
	// only that.
	if err := k.checkPeerName(k.leaf.Leaf); err != nil {
		return fmt.Errorf("the file %s in Gossip.TLS.CertFile cannot be used: %w", pki.CertFile, err)
	}
	return nil
}

// errCertificate means that a certificate does not meet the requirements of the operator's PKI.
var errCertificate = errors.New("the gossip certificate is not accepted")

// certificateError is errCertificate with the text that follows it.
type certificateError struct{ detail string }

func (e certificateError) Error() string { return errCertificate.Error() + e.detail }
func (e certificateError) Unwrap() error { return errCertificate }

// verifyPKI verifies a peer's chain for one key usage at the real time, and checks its name.
func (k *keyring) verifyPKI(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return certificateError{}
	}
	opts := x509.VerifyOptions{
		Roots:         k.roots,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   k.now(),
		KeyUsages:     []x509.ExtKeyUsage{use},
	}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return certificateError{": " + err.Error()}
	}
	return k.checkPeerName(chain[0])
}

// maxNamesInError is how many of a certificate's names an error lists.
const maxNamesInError = 3

// checkPeerName returns an error if a certificate lacks the required DNS name.
func (k *keyring) checkPeerName(leaf *x509.Certificate) error {
	matches := func(name string) bool { return netutil.MatchCertName(k.peerName, name) }
	if k.peerName == "" || slices.ContainsFunc(leaf.DNSNames, matches) {
		return nil
	}
	return certificateError{fmt.Sprintf(": PeerName requires the DNS name %q, but the certificate has %q; reissue it with the required name",
		k.peerName, leaf.DNSNames[:min(len(leaf.DNSNames), maxNamesInError)])}
}
