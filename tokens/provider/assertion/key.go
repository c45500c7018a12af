package assertion

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
	"software.sslmate.com/src/go-pkcs12"

	"orthanc-oauth/internal/util/keypair"
	"orthanc-oauth/internal/util/textfile"
)

// signingKey is a private key or client secret, with the metadata from its file.
type signingKey struct {
	private      any // *rsa.PrivateKey, *ecdsa.PrivateKey, or []byte of a secret
	id           string
	algorithm    string
	certificates []*x509.Certificate // unsorted
	certificate  *x509.Certificate   // the certificate that matches the key
}

// Minimum key sizes.
const (
	minRSABits     = 2048 // bits (RFC 7518, 3.3)
	minSecretBytes = 32   // bytes (RFC 7518, 3.2)
)

// These errors begin with the name of the setting that is wrong.
var (
	errNoKey               = errors.New("PrivateKeyFile is empty or not set; set it to the file with the client's private key")
	errKeyFormat           = errors.New("PrivateKeyFile contains no private key in PEM, JWK or PFX format; set it to the file with the client's private key, not its certificate")
	errPassword            = errors.New("PrivateKeyFile is encrypted, and PrivateKeyPassword is missing; set PrivateKeyPassword to the key's password")
	errWrongPassword       = errors.New("PrivateKeyFile cannot be decrypted with PrivateKeyPassword; correct the password")
	errSeveralKeys         = errors.New("PrivateKeyFile contains several private keys; keep only the key that is registered at the identity provider")
	errPublicKey           = errors.New("PrivateKeyFile contains a public key, but must contain the private key; use the private key file that was created with it")
	errPFX                 = errors.New("PrivateKeyFile is a PFX file that cannot be read; convert it with: openssl pkcs12 -in OLD -nodes -out NEW.pem")
	errCertificate         = errors.New("AssertionCertificateFile contains no PEM certificate; convert a DER certificate with: openssl x509 -inform der -in OLD -out NEW.pem")
	errCertificateMismatch = errors.New("the certificate in AssertionCertificateFile does not match the key in PrivateKeyFile; use the certificate that was issued for this key")
	errShortSecret         = fmt.Errorf("ClientSecret is shorter than the %d characters that client_secret_jwt needs; create a longer secret at the identity provider", minSecretBytes)
)

// loadSigningKey returns the configured key with its matching certificate, if there is one.
func loadSigningKey(cfg Config) (*signingKey, error) {
	if !cfg.Secret.IsZero() {
		if len(cfg.Secret.Reveal()) < minSecretBytes {
			return nil, errShortSecret
		}
		return &signingKey{private: []byte(cfg.Secret.Reveal()), id: cfg.KeyID}, nil
	}
	k, err := parseKeyFile(cfg.Key, cfg.Password.Reveal())
	if err != nil {
		return nil, err
	}
	k.id = cmp.Or(cfg.KeyID, k.id)
	public := k.private.(crypto.Signer).Public().(interface{ Equal(crypto.PublicKey) bool })
	if len(cfg.Certificate) > 0 {
		if k.certificates = parseCertificates(textfile.DecodePEM(cfg.Certificate)); len(k.certificates) == 0 {
			return nil, errCertificate
		}
	}
	for _, c := range k.certificates {
		if public.Equal(c.PublicKey) {
			k.certificate = c
			return k, nil
		}
	}
	if len(cfg.Certificate) > 0 {
		return nil, errCertificateMismatch
	}
	return k, nil
}

// parseKeyFile detects the format of a key file and parses it.
func parseKeyFile(content []byte, password string) (k *signingKey, err error) {
	text, pemText := bytes.TrimSpace(textfile.Decode(content)), bytes.TrimSpace(textfile.DecodePEM(content))
	switch {
	case len(text) == 0:
		return nil, errNoKey
	case text[0] == '{':
		k, err = parseJWK(text)
	case bytes.Contains(pemText, []byte("-----BEGIN ")):
		k, err = parsePEM(pemText, password)
	case content[0] == 0x30: // an ASN.1 SEQUENCE
		k, err = parsePFX(content, password)
	default:
		return nil, errKeyFormat
	}
	if err != nil {
		return nil, err
	}
	switch p := k.private.(type) {
	case *rsa.PrivateKey:
		if p.N.BitLen() < minRSABits {
			return nil, fmt.Errorf("PrivateKeyFile contains an RSA key of %d bits; identity providers require at least %d; create a longer key, and register it at the identity provider", p.N.BitLen(), minRSABits)
		}
		return k, nil
	case *ecdsa.PrivateKey:
		return k, nil
	}
	return nil, fmt.Errorf("PrivateKeyFile contains an unsupported type of key; use RSA, or ECDSA with P-256 or P-384")
}

func parseJWK(text []byte) (*signingKey, error) {
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(text, &set) != nil {
		return nil, errKeyFormat
	}
	if len(set.Keys) > 1 {
		return nil, errSeveralKeys
	}
	if len(set.Keys) == 1 {
		text = set.Keys[0]
	}
	var j jose.JSONWebKey
	if j.UnmarshalJSON(text) != nil { // the error is dropped, because it may quote the key
		return nil, errKeyFormat
	}
	if j.IsPublic() {
		return nil, errPublicKey
	}
	return &signingKey{private: j.Key, id: j.KeyID, algorithm: j.Algorithm, certificates: j.Certificates}, nil
}

func parsePEM(text []byte, password string) (*signingKey, error) {
	switch n := bytes.Count(text, []byte("PRIVATE KEY-----")) / 2; { // each key has a BEGIN and an END line
	case n > 1:
		return nil, errSeveralKeys
	case n == 0 && bytes.Contains(text, []byte("PUBLIC KEY-----")):
		return nil, errPublicKey
	}
	plain, err := keypair.DecryptPEM(text, password)
	switch {
	case errors.Is(err, keypair.ErrNoPassword):
		return nil, errPassword
	case errors.Is(err, keypair.ErrWrongPassword):
		return nil, errWrongPassword
	case err != nil:
		return nil, fmt.Errorf("PrivateKeyFile: %w", err)
	}
	for block := range pemBlocks(plain) {
		for _, parse := range []func([]byte) (any, error){
			x509.ParsePKCS8PrivateKey,
			func(der []byte) (any, error) { return x509.ParsePKCS1PrivateKey(der) },
			func(der []byte) (any, error) { return x509.ParseECPrivateKey(der) },
		} {
			if private, err := parse(block.Bytes); err == nil {
				return &signingKey{private: private, certificates: parseCertificates(text)}, nil
			}
		}
	}
	return nil, errKeyFormat
}

// pemBlocks iterates over the blocks of a PEM text.
func pemBlocks(text []byte) iter.Seq[*pem.Block] {
	return func(yield func(*pem.Block) bool) {
		for {
			var block *pem.Block
			if block, text = pem.Decode(text); block == nil || !yield(block) {
				return
			}
		}
	}
}

func parseCertificates(text []byte) (all []*x509.Certificate) {
	for block := range pemBlocks(text) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			all = append(all, c)
		}
	}
	return all
}

func parsePFX(der []byte, password string) (*signingKey, error) {
	private, leaf, others, err := pkcs12.DecodeChain(der, password)
	switch {
	case errors.Is(err, pkcs12.ErrIncorrectPassword) && password == "":
		return nil, errPassword
	case errors.Is(err, pkcs12.ErrIncorrectPassword), errors.Is(err, pkcs12.ErrDecryption):
		return nil, errWrongPassword
	case err != nil && strings.Contains(err.Error(), "exactly one key bag"):
		return nil, errSeveralKeys
	case err != nil:
		return nil, errPFX
	}
	return &signingKey{private: private, certificates: append(others, leaf)}, nil
}

// chooseAlgorithm returns the configured algorithm or, if there is none, the best one that the
// provider supports.
func (k *signingKey) chooseAlgorithm(cfg Config) (jose.SignatureAlgorithm, error) {
	possible, wanted := k.possibleAlgorithms(cfg), cmp.Or(cfg.Algorithm, k.algorithm)
	switch {
	case len(possible) == 0:
		return "", errors.New("PrivateKeyFile contains an ECDSA key with an unsupported curve; use P-256 or P-384")
	case wanted != "" && !slices.Contains(possible, wanted):
		return "", fmt.Errorf("Algorithm %q does not match the key, which supports %s; set Algorithm to one of these", wanted, strings.Join(possible, ", ")) //nolint:staticcheck // begins with the name of a setting
	case wanted != "":
		return jose.SignatureAlgorithm(wanted), nil
	case len(cfg.Supported) == 0:
		return jose.SignatureAlgorithm(possible[0]), nil
	}
	for _, algorithm := range possible {
		if slices.Contains(cfg.Supported, algorithm) {
			return jose.SignatureAlgorithm(algorithm), nil
		}
	}
	return "", fmt.Errorf("the identity provider accepts assertions signed with %s, but the key supports only %s; use another key, or set Algorithm to try this key anyway", strings.Join(cfg.Supported[:min(len(cfg.Supported), 8)], ", "), strings.Join(possible, ", "))
}

// possibleAlgorithms returns the algorithms that the key can sign with, the most likely to be
// accepted first. Entra ID, which requires a certificate, asks for PS256, and the other providers
// accept at least RS256.
func (k *signingKey) possibleAlgorithms(cfg Config) []string {
	switch p := k.private.(type) {
	case []byte:
		return []string{"HS256"}
	case *rsa.PrivateKey:
		switch {
		case cfg.SMART && k.id == "":
			return []string{"RS384", "RS256", "PS256"}
		case k.certificate != nil && !cfg.ADFS:
			return []string{"PS256", "RS256", "RS384"}
		}
		return []string{"RS256", "RS384", "PS256"}
	case *ecdsa.PrivateKey:
		switch p.Curve.Params().BitSize {
		case 256:
			return []string{"ES256"}
		case 384:
			return []string{"ES384"}
		}
	}
	return nil
}

// publicJWK returns the public key, with the key's ID or else its thumbprint (RFC 7638) as ID. For
// a client secret it returns the zero value.
func (k *signingKey) publicJWK(algorithm jose.SignatureAlgorithm) jose.JSONWebKey {
	signer, ok := k.private.(crypto.Signer)
	if !ok {
		return jose.JSONWebKey{}
	}
	public := jose.JSONWebKey{Key: signer.Public(), KeyID: k.id, Algorithm: string(algorithm), Use: "sig"}
	if public.KeyID == "" {
		thumbprint, _ := public.Thumbprint(crypto.SHA256) // fails only for key types that this package does not accept
		public.KeyID = base64.RawURLEncoding.EncodeToString(thumbprint)
	}
	return public
}
