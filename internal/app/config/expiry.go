package config

import (
	"crypto/x509"
	"encoding/pem"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/util/textfile"
	"orthanc-oauth/tokens/provider/assertion"
)

// SecretExpiryKey is the optional setting of a server that says when its client secret expires. The
// date is only a reminder, so Fingerprint ignores it, and it does not make a server count as changed.
const SecretExpiryKey = "ClientSecretExpires" //nolint:gosec // the name of a setting

// ExpiryNotice is how long before its expiry a credential is reported to the operator.
const ExpiryNotice = 30 * 24 * time.Hour

// CredentialKind identifies a kind of credential that expires, in JSON and in metrics.
type CredentialKind string

// The kinds of credentials whose expiry can be known.
const (
	ClientSecretCredential         CredentialKind = "client_secret"
	AssertionCertificateCredential CredentialKind = "signing_certificate"
	ClientCertificateCredential    CredentialKind = "client_certificate"
)

// String returns the words for the kind in a message.
func (k CredentialKind) String() string {
	return map[CredentialKind]string{
		ClientSecretCredential:         "client secret",
		AssertionCertificateCredential: "signing certificate",
		ClientCertificateCredential:    "client certificate",
	}[k]
}

// CredentialExpiry says when one of a server's credentials expires.
type CredentialExpiry struct {
	Kind CredentialKind
	Time time.Time
	File string // the file that holds the credential; "" for a secret that is inline or in a variable
}

// IsDue reports whether the credential has expired or will expire within ExpiryNotice.
func (e CredentialExpiry) IsDue(now time.Time) bool { return !now.Before(e.Time.Add(-ExpiryNotice)) }

// CredentialExpiries returns the known expiry times of a server's credentials, the earliest first.
// It rereads the certificates on each call, because they can be renewed without a reload, and it
// leaves out a certificate that cannot be read.
//
// The method belongs to Config rather than Server because a reload that changes only the date keeps
// the running Server.
func (c *Config) CredentialExpiries(server string) (all []CredentialExpiry) {
	s := serverNamed(c.Servers, server)
	if s == nil {
		return nil
	}
	all = []CredentialExpiry{
		{ClientSecretCredential, c.secretExpiries[server], s.ClientSecret.Path()},
		c.assertionCertificateExpiry(s),
		c.clientCertificateExpiry(s),
	}
	all = slices.DeleteFunc(all, func(e CredentialExpiry) bool { return e.Time.IsZero() })
	slices.SortStableFunc(all, func(a, b CredentialExpiry) int { return a.Time.Compare(b.Time) })
	return all
}

// assertionCertificateExpiry returns the expiry of the certificate that belongs to the server's
// private key. Its Time is zero if there is no such certificate.
func (c *Config) assertionCertificateExpiry(s *Server) CredentialExpiry {
	expiry := CredentialExpiry{Kind: AssertionCertificateCredential, File: s.Assertion.CertificateFile}
	if expiry.File == "" {
		expiry.File = s.Assertion.KeyFile
	}
	if s.AuthStyle == styleKey {
		asserter, _ := s.Asserter(Secret{}, c.Files.Read) // the instance reports a key that cannot be loaded
		if signer, ok := asserter.(*assertion.Signer); ok {
			expiry.Time = signer.CertificateExpiry()
		}
	}
	return expiry
}

// clientCertificateExpiry returns the expiry of the server's TLS client certificate, which is the
// first certificate in its file. Its Time is zero if there is no such certificate.
func (c *Config) clientCertificateExpiry(s *Server) CredentialExpiry {
	expiry := CredentialExpiry{Kind: ClientCertificateCredential, File: s.Certificate.CertFile}
	if expiry.File == "" {
		return expiry
	}
	content, _ := c.Files.Read(expiry.File, maxPEMBytes) // the instance reports a file that cannot be read
	for block, rest := pem.Decode(textfile.DecodePEM(content)); block != nil; block, rest = pem.Decode(rest) {
		if leaf, err := x509.ParseCertificate(block.Bytes); err == nil {
			expiry.Time = leaf.NotAfter
			break
		}
	}
	return expiry
}

// readSecretExpiry records the date on which a server's client secret expires. An empty value means
// that there is no date, so that a template can use "${VAR:-}".
func readSecretExpiry(c *checker, cfg *Config, e jsonObject, s *Server) {
	text, _ := e.takeString(SecretExpiryKey)
	if text == "" {
		return
	}
	at := e.path.child(SecretExpiryKey)
	if s.IsAccount() || !s.hasSecret() {
		c.addError(at, InvalidValue, "this server has no client secret; remove the setting (the expiry of a certificate is read from the certificate)")
		return
	}
	date, err := ParseDate(text)
	if err != nil {
		c.addError(at, InvalidValue, "%v", err)
		return
	}
	if !time.Now().Before(date) {
		c.warn(at, "the client secret expired on %s; create a new secret at the identity provider, or update this date if you already have", date.Format(time.DateOnly))
		c.warnings[len(c.warnings)-1].Expired = true
	}
	if cfg.secretExpiries == nil {
		cfg.secretExpiries = map[string]time.Time{}
	}
	cfg.secretExpiries[s.Name] = date
}

// canonicalizeSecretExpiries rewrites each valid date as YYYY-MM-DD, so that the effective
// configuration shows how it was understood.
func canonicalizeSecretExpiries(servers []jsonObject) {
	for _, server := range servers {
		if date, err := ParseDate(valueOr(server.values[SecretExpiryKey], "")); err == nil {
			server.values[SecretExpiryKey] = date.Format(time.DateOnly)
		}
	}
}

// withoutSecretExpiry returns a copy of a server's settings that lacks SecretExpiryKey.
func withoutSecretExpiry(server map[string]any) map[string]any {
	server = maps.Clone(server)
	delete(server, SecretExpiryKey)
	return server
}
