package cluster

import (
	"cmp"
	"crypto/cipher"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"os"
	"time"

	keyfile "orthanc-oauth/internal/secret"
)

// Bounds of the ring: add everywhere, use everywhere, remove everywhere needs
// three at once, and 32 bytes is what a key of 256 bits takes.
const (
	maxSecrets     = 3
	minSecretBytes = 32
)

// insecureSecret stands in for the ring where gossip without a key is allowed, so
// that there is one code path; everybody knows it.
const insecureSecret = "orthanc-oauth without a secret key: anybody may join"

// certVerifyTime is when certificates of the derived CA are verified, whatever the
// clock says: possession of the key is membership, and a wrong clock must not
// split a fleet.
var certVerifyTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// Fingerprint names a secret of the ring without telling anything of it.
type Fingerprint [4]byte

// FingerprintOf returns the fingerprint of a secret in the cluster of that name,
// as Status shows it.
func FingerprintOf(secret []byte, clusterName string) (Fingerprint, error) {
	fingerprint, err := deriveKey(secret, "fingerprint", clusterName, len(Fingerprint{}))
	if err != nil {
		return Fingerprint{}, err
	}
	return Fingerprint(fingerprint), nil
}

// formatFingerprints returns fingerprints as logs and operators see them.
func formatFingerprints(fingerprints []Fingerprint) []string {
	words := make([]string, len(fingerprints))
	for i, p := range fingerprints {
		words[i] = p.String()
	}
	return words
}

// String returns the fingerprint as eight hexadecimal digits.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// keyring is all that follows from one state of the ring. It is immutable but
// for the keys it keeps; a rotation makes another with the next epoch.
type keyring struct {
	epoch         uint64
	id            string   // of this instance
	secrets       [][]byte // as they were given
	fingerprints  []Fingerprint
	base64Hint    string         // see there
	sender        senderID       // this instance
	sendAEAD      cipher.AEAD    // its own packets, under the first secret
	packetSecrets []packetSecret // of all secrets
	senderKeys    senderKeyCache // opens those of others
	leaf          tls.Certificate
	roots         *x509.CertPool
	derivedCA     bool // leaves name the instance and are verified at a fixed instant

	// With an operator's PKI:
	now       func() time.Time
	peerName  string   // that leaves must carry
	proofKeys [][]byte // of all secrets
}

// newKeyring makes a security: keys from secrets, certificates from them or from pki.
func newKeyring(secrets [][]byte, clusterName, id string, pki *PKI, now func() time.Time) (*keyring, error) {
	given := secrets
	if len(secrets) == 0 {
		secrets = [][]byte{[]byte(insecureSecret)}
	}
	s := &keyring{id: id, secrets: given, base64Hint: base64Hint(secrets), sender: senderOf(id), derivedCA: pki == nil, now: now, roots: x509.NewCertPool()}
	for i, secret := range secrets {
		err := s.addPacketSecret(secret, clusterName)
		if err == nil && s.derivedCA {
			err = s.addAuthority(secret, clusterName, i == 0)
		} else if err == nil {
			err = s.addProofKey(secret, clusterName)
		}
		if err != nil {
			return nil, err
		}
	}
	var err error
	if s.sendAEAD, err = s.packetSecrets[0].senderKey(s.sender); err == nil && pki != nil {
		err = s.loadPKI(pki)
	}
	return s, err
}

func (s *keyring) addPacketSecret(secret []byte, clusterName string) error {
	packets, err := newPacketSecret(secret, clusterName)
	if err != nil {
		return err
	}
	fingerprint, err := FingerprintOf(secret, clusterName)
	s.packetSecrets = append(s.packetSecrets, packets)
	s.fingerprints = append(s.fingerprints, fingerprint)
	return err
}

func (s *keyring) addProofKey(secret []byte, clusterName string) error {
	key, err := deriveKey(secret, "proof", clusterName, sha256.Size)
	s.proofKeys = append(s.proofKeys, key)
	return err
}

// addAuthority trusts the CA of a secret; the primary's signs this node's leaf.
func (s *keyring) addAuthority(secret []byte, clusterName string, primary bool) error {
	seed, err := deriveKey(secret, "authority", clusterName, ed25519.SeedSize)
	if err != nil {
		return err
	}
	// NewKeyFromSeed and fixed fields: every node must come to the same CA.
	key := ed25519.NewKeyFromSeed(seed)
	template := caTemplate()
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		return fmt.Errorf("derive authority: %w", err)
	}
	ca, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("derive authority: %w", err)
	}
	s.roots.AddCert(ca)
	if !primary {
		return nil
	}
	s.leaf, err = issueLeaf(ca, key, s.id)
	return err
}

func caTemplate() *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "orthanc-oauth cluster"},
		NotBefore:             certVerifyTime.AddDate(-1, 0, 0),
		NotAfter:              certVerifyTime.AddDate(1, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
}

// issueLeaf makes a leaf whose subject is the instance id.
func issueLeaf(ca *x509.Certificate, caKey ed25519.PrivateKey, id string) (tls.Certificate, error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("leaf key: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2),
		Subject:      pkix.Name{CommonName: id},
		NotBefore:    ca.NotBefore,
		NotAfter:     ca.NotAfter,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, pub, caKey)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("sign leaf: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// ReadSecrets reads the Secrets of a Config from a file as "orthanc-oauth keygen" and
// "keyring" write it, and Gossip.SecretKeyFile names it: up to three in base64, one a line.
func ReadSecrets(file string) ([][]byte, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("gossip secret: %w", err)
	}
	text, err := keyfile.OfFile(content)
	var secrets [][]byte
	if err == nil {
		secrets, err = keyfile.Keys(text)
	}
	if err == nil && len(secrets) == 0 {
		err = errors.New("is empty; make one with: orthanc-oauth keygen")
	}
	if err = cmp.Or(err, checkSecrets(secrets)); err != nil {
		return nil, fmt.Errorf("gossip secret: file %q %w", file, err)
	}
	return secrets, nil
}

// base64Hint is what to say of secrets that look like the text of a key file when a peer has
// another secret. They are no error: a fleet works if all its members pass the same text.
func base64Hint(secrets [][]byte) string {
	for _, s := range secrets {
		if keys, err := keyfile.Keys(string(s)); err == nil && len(keys) > 0 {
			return "; the secret given here looks like base64: cluster.ReadSecrets decodes a key file"
		}
	}
	return ""
}

// checkSecrets returns an error that names the bound a ring is outside of.
func checkSecrets(secrets [][]byte) error {
	if len(secrets) > maxSecrets {
		return fmt.Errorf("%d secrets in the ring, at most %d", len(secrets), maxSecrets)
	}
	for i, s := range secrets {
		if len(s) < minSecretBytes {
			return fmt.Errorf("secret %d of the ring has %d bytes, at least %d", i+1, len(s), minSecretBytes)
		}
	}
	return nil
}

// errWrongKey says that the other side does not hold our ring: it has another secret,
// another cluster name, or no key at all.
var errWrongKey = errors.New("peer does not hold this cluster's key")

// verifyChain checks a peer's chain for one use.
func (s *keyring) verifyChain(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	if !s.derivedCA {
		return s.verifyPKI(chain, use)
	}
	if len(chain) == 0 {
		return errWrongKey
	}
	opts := x509.VerifyOptions{Roots: s.roots, CurrentTime: certVerifyTime, KeyUsages: []x509.ExtKeyUsage{use}}
	if _, err := chain[0].Verify(opts); err != nil {
		return errWrongKey // and not what x509 says: nobody here has made certificates
	}
	if !validID(chain[0].Subject.CommonName) {
		return fmt.Errorf("%w: its certificate names no instance", errWrongKey)
	}
	return nil
}
