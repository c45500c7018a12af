// Package assertion makes the signed statements by which a client proves to a token
// endpoint who it is, without showing a secret (RFC 7523, 2.2): private_key_jwt,
// client_secret_jwt, and what another provider has issued for it.
//
// Keys come as PEM, JWK or PFX. The package reads no files and keeps no secret on
// disk; whoever follows a file makes a new Signer when it has changed.
package assertion

import (
	"cmp"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // see thumbprint
	"crypto/sha256"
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
)

// An assertion is valid from a little before it is made, as clocks differ and Date is
// cut to seconds, until less than the five minutes that SMART allows at most.
const (
	backdateMargin = 10 * time.Second
	validityPeriod = 4 * time.Minute
)

// Config describes a client that signs. One of Key and Secret is set.
type Config struct {
	ClientID  string
	Key       []byte      // the content of a PEM, JWK or PFX file (private_key_jwt)
	Password  secret.Text // of an encrypted Key
	Secret    secret.Text // the client secret (client_secret_jwt)
	KeyID     string      // "kid"; the JWK's own when empty
	Algorithm string      // the JWK's own, or else what fits the key and Supported, when empty
	Supported []string    // what the provider says it takes; empty: not known
	Audience  string      // the token endpoint when empty
	// Issuer is the provider's name, and the audience instead of Audience, as RFC 10070
	// has it.
	Issuer string
	// SMART and ADFS say what kind of provider it is. SMART demands a name of each key: one
	// without gets its thumbprint, and signs with RS384 if it can. AD FS knows no PS256.
	SMART, ADFS bool
	// Certificate is the PEM text with the key's certificate, which the assertion names.
	// When empty, that beside the key is taken, if there is one.
	Certificate []byte
}

// Signer makes the assertions of one client. It is safe for concurrent use, and
// redacts itself.
type Signer struct {
	clientID, audience string
	signer             jose.Signer
	public             *jose.JSONWebKey // not valid where a secret signs
	certificate        *certificate     // nil where none is named
}

// New reads the key. Its errors name the setting that is wrong, and nothing that is in
// a key.
func New(cfg Config) (*Signer, error) {
	if cfg.ClientID == "" {
		return nil, errors.New("ClientId is empty")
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
		certificate: key.certificate,
	}
	public := key.publicJWK(algorithm)
	s.public = &public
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
		return nil, fmt.Errorf("sign with %s: %w", algorithm, err)
	}
	return s, nil
}

// thumbprintHeader names a certificate in a header: by SHA-256, but AD FS knows only SHA-1
// (MSAL for Go, accesstokens.Credential.JWT).
func thumbprintHeader(c *certificate, adfs bool) (name jose.HeaderKey, value string) {
	if adfs {
		digest := sha1.Sum(c.Raw) //nolint:gosec // a name, which the signature covers
		return "x5t", base64.RawURLEncoding.EncodeToString(digest[:])
	}
	digest := sha256.Sum256(c.Raw)
	return "x5t#S256", base64.RawURLEncoding.EncodeToString(digest[:])
}

// KeySet returns what the provider has to know of the client's key, as it is registered or
// published (RFC 7517, 5). A key without a name gets its thumbprint, to be set as KeyID.
// The set is empty if the client signs with its secret.
func (s *Signer) KeySet() jose.JSONWebKeySet {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	if s.public.Valid() {
		set.Keys = append(set.Keys, *s.public)
	}
	return set
}

// jwtClaims are those of RFC 7523, 3. Entra ID wants nbf, others iat.
type jwtClaims struct {
	Issuer    string `json:"iss"`
	Subject   string `json:"sub"`
	Audience  string `json:"aud"`
	ID        string `json:"jti"`
	IssuedAt  int64  `json:"iat"`
	NotBefore int64  `json:"nbf"`
	Expires   int64  `json:"exp"`
}

// Assertion returns a new assertion for a token endpoint, made at a moment of the
// provider's clock. Each has an id of its own: providers refuse one that they have seen.
func (s *Signer) Assertion(endpoint string, now time.Time) (secret.Text, error) {
	from := now.Add(-backdateMargin).Unix()
	payload, err := json.Marshal(jwtClaims{
		Issuer: s.clientID, Subject: s.clientID, Audience: cmp.Or(s.audience, endpoint), ID: rand.Text(),
		IssuedAt: from, NotBefore: from, Expires: now.Add(validityPeriod).Unix(),
	})
	if err != nil {
		return secret.Text{}, fmt.Errorf("encode claims: %w", err)
	}
	signed, err := s.signer.Sign(payload)
	if err != nil {
		return secret.Text{}, fmt.Errorf("sign assertion: %w", err)
	}
	text, err := signed.CompactSerialize()
	return secret.New(text), err
}

// Warning says what is wrong with the certificate by its dates, or "". It is no error:
// some providers look at the key alone, and this machine's clock may be the wrong one.
func (s *Signer) Warning(now time.Time) string {
	switch c := s.certificate; {
	case c == nil:
	case now.After(c.NotAfter):
		return "the certificate of the assertions expired on " + c.NotAfter.Format(time.DateOnly) + "; renew it, here and at the provider"
	case now.Before(c.NotBefore):
		return "the certificate of the assertions is not valid before " + c.NotBefore.Format(time.DateOnly) + "; check this machine's clock"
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

// File is an assertion that somebody else writes and renews, such as the token of a
// Kubernetes service account. It is read for each request.
type File func() (secret.Text, error)

// maxAssertion is more than any workload's token has.
const maxAssertion = 64 << 10

// Assertion returns what is in the file now.
func (f File) Assertion(string, time.Time) (secret.Text, error) {
	content, err := f()
	if err != nil {
		return secret.Text{}, err
	}
	text := strings.TrimSpace(content.Reveal())
	switch {
	case text == "":
		return secret.Text{}, errors.New("AssertionFile is empty; check the program that writes it")
	case len(text) > maxAssertion || strings.Count(text, ".") != 2 || strings.ContainsFunc(text, notInJWT):
		return secret.Text{}, errors.New("AssertionFile holds no JWT, which is three parts of base64 with dots between them")
	}
	return secret.New(text), nil
}

func notInJWT(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_.=", r)
}
