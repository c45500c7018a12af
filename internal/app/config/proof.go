package config

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/tokens/provider/assertion"
)

// ClientAssertion is how a client shows who it is where it sends no secret (RFC 7523).
type ClientAssertion struct {
	KeyFile         string    `key:"PrivateKeyFile"` // PEM, JWK or PFX
	Password        SecretRef // of an encrypted key
	KeyID           string    `key:"KeyId"`
	Algorithm       string
	Audience        string    `key:"AssertionAudience"` // or audienceIssuer
	CertificateFile string    `key:"AssertionCertificateFile"`
	File            SecretRef // what somebody else writes and renews
}

// Files returns the files to watch. What is in File is read for each request.
func (p ClientAssertion) Files() []string {
	return []string{p.KeyFile, p.Password.Path(), p.CertificateFile}
}

// Asserter makes assertions: a provider.Asserter.
type Asserter interface {
	Assertion(endpoint string, now time.Time) (Secret, error)
}

// The values of AuthStyle that send no client secret.
const (
	styleKey         = "private_key_jwt"
	styleSecret      = "client_secret_jwt" // signs with it
	styleFile        = "assertion_file"
	styleCertificate = "tls_client_auth"
)

// audienceIssuer is the AssertionAudience that stands for the provider's issuer.
const audienceIssuer = "issuer"

// hasSecret reports whether a server's client has a client secret.
func (s *Server) hasSecret() bool {
	return !slices.Contains([]string{styleKey, styleFile, styleCertificate}, s.AuthStyle)
}

// readClientAssertion reads what the server's AuthStyle needs, and refuses what it has no use for.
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
		} else if style != styleCertificate { // any client may show one
			c.refuseConflictingKeys(e, "AuthStyle", s.AuthStyle, key)
		}
	}
	e.decode(&s.Proof)
	if s.Proof.Audience == audienceIssuer && s.Discovery != ByIssuer {
		c.addInvalidValue(e.path.child("AssertionAudience"), quoteTruncated(audienceIssuer), "the issuer's URL, or \"issuer\" if Issuer is set")
	}
	s.Proof.KeyFile = c.resolveAndTrack(e.path.child("PrivateKeyFile"), s.Proof.KeyFile, privateFile)
	s.Proof.CertificateFile = c.resolveAndTrack(e.path.child("AssertionCertificateFile"), s.Proof.CertificateFile, publicFile)
	s.Proof.Password = c.readSecretRef(e, "PrivateKeyPassword")
	if name, _ := e.takeString("AssertionFile"); name != "" {
		s.Proof.File = c.secretFileRef(e.path.child("AssertionFile"), name, maxSecretBytes)
	}
}

// checkClientAssertion makes the client's first assertion: what is wrong with a key is known
// without a network.
func (s *Server) checkClientAssertion(c *checker, at keyPath) {
	secret, err := s.ClientSecret.Load()
	if s.hasSecret() && err != nil {
		return // reported by readClientSecret
	}
	asserter, err := s.Asserter(secret, c.opts.Files.Read)
	if err == nil && asserter != nil {
		_, err = asserter.Assertion(s.TokenEndpoint, time.Now())
	}
	if _, isSecretError := errors.AsType[*Error](err); err != nil && !isSecretError { // that was reported when it was read
		c.addError(at, InvalidValue, "%v", err)
	}
	if signer, ok := asserter.(*assertion.Signer); ok && err == nil {
		if warning := signer.Warning(time.Now()); warning != "" {
			c.warn(at, "%s", warning)
		}
	}
}

// Asserter returns what makes the client's assertions, nil where it sends none. It
// reads the files again. Supported are the algorithms that the provider says it takes.
func (s *Server) Asserter(clientSecret Secret, read func(name string, limit int64) ([]byte, error), supported ...string) (Asserter, error) {
	return s.newAsserter(assertion.Config{Supported: supported, SMART: s.isSMART(), ADFS: isADFS(s.TokenEndpoint)}, clientSecret, read)
}

func (s *Server) isSMART() bool { return s.Discovery == ByFHIR || s.Discovery == BySMART }

// Asserters returns the result of Asserter, and a fallback that signs as version 1.0.0 did,
// without the rules for SMART and AD FS. The fallback is nil if those rules change nothing.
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
// algorithm and the key. It is empty if signing fails; the token request reports that.
func assertionHeader(asserter Asserter) string {
	signed, _ := asserter.Assertion("", time.Now())
	header, _, _ := strings.Cut(signed.Reveal(), ".")
	return header
}

// newAsserter completes cfg, which describes the provider, with the client's settings and files.
func (s *Server) newAsserter(cfg assertion.Config, clientSecret Secret, read func(name string, limit int64) ([]byte, error)) (Asserter, error) {
	p := s.Proof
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
		return nil, nil //nolint:nilnil // no assertion is none
	}
	if p.CertificateFile != "" {
		if cfg.Certificate, err = read(p.CertificateFile, maxPEMBytes); err != nil {
			return nil, err
		}
	}
	signer, err := assertion.New(cfg)
	if err != nil {
		return nil, err // and no Asserter that holds a nil
	}
	return signer, nil
}

// isADFS reports whether a URL is one of AD FS, as MSAL tells it from Entra ID.
func isADFS(text string) bool {
	u, err := url.Parse(strings.ToLower(text))
	return err == nil && strings.HasPrefix(u.Path+"/", "/adfs/")
}
