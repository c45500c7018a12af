// Package assertion lets an OAuth2 client authenticate with a signed JWT instead of sending a
// secret (RFC 7523, 2.2). A [Signer] implements private_key_jwt and client_secret_jwt, and a [File]
// passes on a JWT that another provider has issued for the client. Both are used as the Assertion
// of a provider.Config:
//
//	key, err := os.ReadFile("client.pem")
//	if err != nil {
//		return err
//	}
//	signer, err := assertion.New(assertion.Config{ClientID: "radiology", Key: key})
//	if err != nil {
//		return err
//	}
//	client, err := provider.NewClientCredentials(provider.Config{
//		TokenEndpoint: "https://login.example.org/token",
//		ClientID:      "radiology",
//		AuthStyle:     provider.AuthPrivateKeyJWT,
//		Assertion:     signer,
//	})
//
// Keys may be in PEM, JWK or PFX format. The package reads and writes no files. A program that
// watches a key file creates a new Signer when the file changes.
package assertion

import (
	"cmp"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // see thumbprintHeader
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/textfile"
)

// An assertion is valid from a little before its creation, because clocks differ and the Date
// header is truncated to seconds. It expires in less than the five minutes that SMART allows.
const (
	backdateMargin = 10 * time.Second
	validityPeriod = 4 * time.Minute
)

// Config configures a Signer. Set either Key or Secret.
type Config struct {
	ClientID  string
	Key       []byte      // the content of a PEM, JWK or PFX file (private_key_jwt)
	Password  secret.Text // decrypts Key, if that is encrypted
	Secret    secret.Text // the client secret (client_secret_jwt)
	KeyID     string      // the "kid" header; the JWK's key ID if empty
	Algorithm string      // if empty, the JWK's algorithm, or else the best one that fits the key and Supported
	Supported []string    // the algorithms that the provider advertises; empty if unknown
	Audience  string      // the token endpoint if empty
	// Issuer is the provider's issuer identifier. If set, it is used as the audience instead of
	// Audience, as RFC 10070 specifies.
	Issuer string
	// SMART and ADFS select the conventions of these kinds of provider. SMART requires a key ID: a
	// key without one gets its thumbprint as ID, and signs with RS384 if it can. AD FS does not
	// support PS256.
	SMART, ADFS bool
	// Certificate is the key's certificate in PEM format. The assertion's header carries its
	// thumbprint. If it is empty, a matching certificate in Key is used, if there is one.
	Certificate []byte
}

// Signer creates the assertions of one client. It is safe for concurrent use, and does not reveal
// its key in fmt or slog.
type Signer struct {
	clientID, audience string
	signer             jose.Signer
	public             *jose.JSONWebKey  // invalid if the client signs with a secret
	certificate        *x509.Certificate // nil if the header names no certificate
}

// New parses the key and returns a Signer. Its errors name the setting that is wrong and contain no
// key material.
func New(cfg Config) (*Signer, error) {
	if cfg.ClientID == "" {
		return nil, errors.New("ClientId is empty; set it to the client's ID at the identity provider")
	}
	key, err := loadSigningKey(cfg)
	if err != nil {
		return nil, err
	}
	algorithm, err := key.chooseAlgorithm(cfg)
	if err != nil {
		return nil, err
	}
	s := &Signer{
		clientID: cfg.ClientID, audience: cmp.Or(cfg.Issuer, cfg.Audience),
		public: new(key.publicJWK(algorithm)), certificate: key.certificate,
	}
	opts := new(jose.SignerOptions).WithType("JWT")
	if cfg.Issuer != "" {
		opts.WithType("client-authentication+jwt")
	}
	if key.id == "" && cfg.SMART {
		key.id = s.public.KeyID
	}
	if key.id != "" {
		opts.WithHeader("kid", key.id)
	}
	if key.certificate != nil {
		opts.WithHeader(thumbprintHeader(key.certificate, cfg.ADFS))
	}
	if s.signer, err = jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key.private}, opts); err != nil {
		return nil, fmt.Errorf("the key in PrivateKeyFile cannot sign with %s (%w); use an RSA key, or an ECDSA key with P-256 or P-384", algorithm, err)
	}
	return s, nil
}

// thumbprintHeader returns the JWT header field that identifies a certificate. It uses SHA-256,
// except for AD FS, which supports only SHA-1 (MSAL for Go, accesstokens.Credential.JWT).
func thumbprintHeader(c *x509.Certificate, adfs bool) (name jose.HeaderKey, value string) {
	if adfs {
		digest := sha1.Sum(c.Raw) //nolint:gosec // only an identifier, and covered by the signature
		return "x5t", base64.RawURLEncoding.EncodeToString(digest[:])
	}
	digest := sha256.Sum256(c.Raw)
	return "x5t#S256", base64.RawURLEncoding.EncodeToString(digest[:])
}

// KeySet returns the client's public key as a JWK set (RFC 7517, 5), to be registered at the
// provider or published. A key without an ID gets its thumbprint, which should then be set as
// KeyID. The set is empty if the client signs with its secret.
func (s *Signer) KeySet() jose.JSONWebKeySet {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	if s.public.Valid() {
		set.Keys = append(set.Keys, *s.public)
	}
	return set
}

// jwtClaims are the claims of RFC 7523, 3. Entra ID requires nbf, and other providers require iat.
type jwtClaims struct {
	Issuer    string `json:"iss"`
	Subject   string `json:"sub"`
	Audience  string `json:"aud"`
	ID        string `json:"jti"`
	IssuedAt  int64  `json:"iat"`
	NotBefore int64  `json:"nbf"`
	Expires   int64  `json:"exp"`
}

// Assertion returns a new assertion for a token endpoint. now is the current time on the provider's
// clock. Each assertion has a unique ID, because providers refuse one that they have already seen.
func (s *Signer) Assertion(endpoint string, now time.Time) (secret.Text, error) {
	from := now.Add(-backdateMargin).Unix()
	payload, err := json.Marshal(jwtClaims{
		Issuer: s.clientID, Subject: s.clientID, Audience: cmp.Or(s.audience, endpoint), ID: rand.Text(),
		IssuedAt: from, NotBefore: from, Expires: now.Add(validityPeriod).Unix(),
	})
	if err != nil {
		return secret.Text{}, fmt.Errorf("internal error while encoding the client's signed JWT; please report this bug: %w", err)
	}
	signed, err := s.signer.Sign(payload)
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot sign the JWT with which the client logs in: %w", err)
	}
	text, err := signed.CompactSerialize()
	return secret.New(text), err
}

// CertificateExpiry returns the time at which the key's certificate expires, or the zero time if
// the key has no certificate.
func (s *Signer) CertificateExpiry() time.Time {
	if s.certificate == nil {
		return time.Time{}
	}
	return s.certificate.NotAfter
}

// Warning describes a certificate that has expired or is not yet valid, and returns "" otherwise.
// This is not an error, because some providers check only the key, and this machine's clock may be
// wrong.
func (s *Signer) Warning(now time.Time) string {
	switch c := s.certificate; {
	case c == nil:
	case now.After(c.NotAfter):
		return "the client's signing certificate expired on " + c.NotAfter.Format(time.DateOnly) + "; renew it, and register the new certificate at the identity provider"
	case now.Before(c.NotBefore):
		return "the client's signing certificate is not valid before " + c.NotBefore.Format(time.DateOnly) + "; check this machine's clock"
	}
	return ""
}

// String implements fmt.Stringer.
func (s *Signer) String() string { return "signer of client " + s.clientID }

// Format implements fmt.Formatter for every verb.
func (s *Signer) Format(f fmt.State, _ rune) {
	io.WriteString(f, s.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (s *Signer) LogValue() slog.Value { return slog.StringValue(s.String()) }

// File reads an assertion that another program writes and renews, such as the token of a Kubernetes
// service account. It is called for each request.
type File func() (secret.Text, error)

// maxAssertion is larger than any real workload token.
const maxAssertion = 64 << 10

// Assertion returns the file's current content, after checking that it looks like a JWT.
func (f File) Assertion(string, time.Time) (secret.Text, error) {
	content, err := f()
	if err != nil {
		return secret.Text{}, err
	}
	text := strings.TrimSpace(string(textfile.Decode([]byte(content.Reveal()))))
	switch {
	case text == "":
		return secret.Text{}, errors.New("AssertionFile is empty; check the program that writes it")
	case len(text) > maxAssertion:
		return secret.Text{}, fmt.Errorf("AssertionFile has %d bytes, which exceeds the limit of %d bytes; check that it names a file that contains only the token", len(text), maxAssertion)
	case strings.Count(text, ".") != 2 || strings.ContainsFunc(text, notInJWT):
		return secret.Text{}, errors.New("AssertionFile does not contain a JWT (three base64 parts separated by dots); check the path, and the program that writes the file")
	}
	return secret.New(text), nil
}

func notInJWT(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_.=", r)
}
