package config

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/tokens/provider/assertion"
)

// ClientAssertion holds the settings of a client that authenticates with a signed JWT (RFC 7523)
// instead of sending a secret.
type ClientAssertion struct {
	KeyFile         string    `key:"PrivateKeyFile"` // PEM, JWK or PFX
	Password        SecretRef // the password of an encrypted key
	KeyID           string    `key:"KeyId"`
	Algorithm       string
	Audience        string    `key:"AssertionAudience"` // an audience, or audienceIssuer
	CertificateFile string    `key:"AssertionCertificateFile"`
	File            SecretRef // a ready-made assertion that another program writes and renews
}

// Files returns the files to watch for changes. The ready-made assertion in a.File is left out,
// because every token request rereads it anyway.
func (a ClientAssertion) Files() []string {
	return []string{a.KeyFile, a.Password.Path(), a.CertificateFile}
}

// Asserter creates client assertions. It has the same method as provider.Asserter.
type Asserter interface {
	Assertion(endpoint string, now time.Time) (Secret, error)
}

// The values of AuthStyle that send no client secret.
const (
	styleKey         = "private_key_jwt"
	styleSecret      = "client_secret_jwt" // signs an assertion with the client secret
	styleFile        = "assertion_file"
	styleCertificate = "tls_client_auth"
)

// audienceIssuer is the special value of AssertionAudience that selects the provider's issuer URL.
const audienceIssuer = "issuer"

// hasSecret reports whether a server's client has a client secret.
func (s *Server) hasSecret() bool {
	return !slices.Contains([]string{styleKey, styleFile, styleCertificate}, s.AuthStyle)
}

// readClientAssertion reads the settings that the server's AuthStyle needs, and refuses those that
// belong to another style.
func readClientAssertion(c *checker, e jsonObject, s *Server) {
	switch {
	case s.AuthStyle == "auto" && e.has("PrivateKeyFile"):
		s.AuthStyle = styleKey
	case s.AuthStyle == "auto" && e.has("AssertionFile"):
		s.AuthStyle = styleFile
	}
	for _, styleAndKey := range [][2]string{{styleKey, "PrivateKeyFile"}, {styleFile, "AssertionFile"}, {styleCertificate, "CertificateFile"}} {
		if style, key := styleAndKey[0], styleAndKey[1]; style == s.AuthStyle {
			c.requireKey(e, key)
		} else if style != styleCertificate { // a client certificate is allowed with every style
			c.refuseConflictingKeys(e, "AuthStyle", s.AuthStyle, key)
		}
	}
	e.decode(&s.Assertion)
	if s.Assertion.Audience == audienceIssuer && s.Discovery != ByIssuer {
		c.addError(e.path.child("AssertionAudience"), InvalidValue,
			"the value %q copies the URL from the Issuer setting, which this server does not have; write the identity provider's URL here instead", audienceIssuer)
	}
	s.Assertion.KeyFile = c.resolveAndTrack(e.path.child("PrivateKeyFile"), s.Assertion.KeyFile, privateFile)
	s.Assertion.CertificateFile = c.resolveAndTrack(e.path.child("AssertionCertificateFile"), s.Assertion.CertificateFile, publicFile)
	if s.AuthStyle == styleKey {
		s.Assertion.Password = c.readSecretRef(e, "PrivateKeyPassword")
	} else {
		c.discardSecret(e, "PrivateKeyPassword", reasonNoKey)
	}
	if name, _ := e.takeString("AssertionFile"); name != "" {
		s.Assertion.File = c.secretFileRef(e.path.child("AssertionFile"), name, maxSecretBytes)
	}
}

// checkClientAssertion signs a trial assertion, which reveals problems with the key without using
// the network. It records them in c.
func (s *Server) checkClientAssertion(c *checker, at keyPath) {
	secret, err := s.ClientSecret.Load()
	if s.hasSecret() && err != nil {
		return // readClientSecret has reported the error
	}
	if s.AuthStyle == styleKey && s.Assertion.KeyFile == "" {
		return // readClientAssertion has reported the missing setting
	}
	asserter, err := s.Asserter(secret, c.opts.Files.Read)
	if err == nil && asserter != nil {
		_, err = asserter.Assertion(s.TokenEndpoint, time.Now())
	}
	// An *Error comes from loading a secret, and checkSecretLoads has already recorded it.
	if _, isSecretError := errors.AsType[*Error](err); err != nil && !isSecretError {
		c.addError(at, InvalidValue, "%v", err)
	}
	if signer, ok := asserter.(*assertion.Signer); ok && err == nil {
		if warning := signer.Warning(time.Now()); warning != "" {
			c.warn(at, "%s", warning)
		}
	}
}

// Asserter returns the Asserter for the server's client, or nil if the client sends no assertions.
// It rereads the key files on each call. supported lists the signing algorithms that the provider
// advertises.
func (s *Server) Asserter(clientSecret Secret, read func(name string, limit int64) ([]byte, error), supported ...string) (Asserter, error) {
	return s.newAsserter(assertion.Config{Supported: supported, SMART: s.isSMART(), ADFS: isADFS(s.TokenEndpoint)}, clientSecret, read)
}

func (s *Server) isSMART() bool { return s.Discovery == ByFHIR || s.Discovery == BySMART }

// Asserters returns two ways to sign. first is the result of Asserter. fallback signs as version
// 1.0.0 did, which had no special rules for SMART and AD FS. fallback is nil if both would use the
// same algorithm and key ID.
func (s *Server) Asserters(clientSecret Secret, read func(name string, limit int64) ([]byte, error), supported ...string) (first, fallback Asserter, err error) {
	first, err = s.Asserter(clientSecret, read, supported...)
	if err != nil || s.AuthStyle != styleKey || !s.isSMART() && !isADFS(s.TokenEndpoint) {
		return first, nil, err
	}
	if fallback, err = s.newAsserter(assertion.Config{Supported: supported}, clientSecret, read); err != nil {
		return nil, nil, err
	}
	if assertionHeader(first) == assertionHeader(fallback) {
		return first, nil, nil
	}
	return first, fallback, nil
}

// assertionHeader returns the encoded JOSE header of an Asserter's assertions, which names the
// algorithm and the key. It returns "" if signing fails. That error is dropped here, because the
// next token request will report it.
func assertionHeader(asserter Asserter) string {
	signed, _ := asserter.Assertion("", time.Now())
	header, _, _ := strings.Cut(signed.Reveal(), ".")
	return header
}

// newAsserter completes cfg, which describes the provider, with the client's settings and files.
func (s *Server) newAsserter(cfg assertion.Config, clientSecret Secret, read func(name string, limit int64) ([]byte, error)) (Asserter, error) {
	p := s.Assertion
	cfg.ClientID, cfg.KeyID, cfg.Algorithm, cfg.Audience = s.ClientID, p.KeyID, p.Algorithm, p.Audience
	if p.Audience == audienceIssuer {
		cfg.Issuer = s.TokenEndpoint
	}
	var err error
	switch s.AuthStyle {
	case styleFile:
		return assertion.File(p.File.Load), nil
	case styleSecret:
		cfg.Secret = clientSecret
	case styleKey:
		if cfg.Key, err = read(p.KeyFile, maxPEMBytes); err != nil {
			return nil, err
		}
		if cfg.Password, err = p.Password.loadIfSet(); err != nil {
			return nil, err
		}
	default:
		return nil, nil //nolint:nilnil // nil means that the client sends no assertion
	}
	if p.CertificateFile != "" {
		if cfg.Certificate, err = read(p.CertificateFile, maxPEMBytes); err != nil {
			return nil, err
		}
	}
	signer, err := assertion.New(cfg)
	if err != nil {
		return nil, err // return a nil interface, not an Asserter that wraps a nil pointer
	}
	return signer, nil
}

// isADFS reports whether a URL belongs to AD FS rather than Entra ID, by the same rule as
// Microsoft's MSAL library.
func isADFS(text string) bool {
	u, err := url.Parse(strings.ToLower(text))
	return err == nil && strings.HasPrefix(u.Path+"/", "/adfs/")
}
