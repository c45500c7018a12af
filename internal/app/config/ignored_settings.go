package config

import (
	"encoding/json"
	"net/url"
	"strings"

	"orthanc-oauth/internal/util/textfile"
)

// Some settings of a server are accepted although its way of logging in does not use them. They cause
// warnings and not errors, because released versions start with them. An empty value causes no warning,
// so that a template can use "${VAR:-}".

// reasonNoKey explains why a setting that belongs to a private key is ignored.
const reasonNoKey = "the client does not log in with PrivateKeyFile; remove it"

// warnIgnoredSettings warns about each setting of a server that its token requests do not use.
// Unused secrets never reach s; see discardSecret.
func warnIgnoredSettings(c *checker, at keyPath, s *Server) {
	warn := func(key string, isSet bool, reason string) {
		if isSet {
			c.warn(at.child(key), "is ignored, because %s", reason)
		}
	}
	if !s.IsAccount() {
		s.findIgnoredClientSettings(warn)
		return
	}
	notSent := `ProviderType "` + s.Provider + `" does not use it; remove it`
	notRecipient := notSent
	if s.Provider == ProviderManagedIdentity {
		notRecipient = "a managed identity requests its tokens for Scope; if the archive expects this value, move it into Scope, and otherwise remove it"
	}
	warn("Audience", s.Audience != "", notRecipient)
	warn("Resource", s.Resource != "", notRecipient)
	warn("EndpointParams", len(s.EndpointParams.Values()) > 0, notSent)
	warn("AuthStyle", s.AuthStyle != "auto" && s.AuthStyle != "", notSent)
	switch account := s.Account; s.Provider {
	case ProviderAWS:
		hasKeys := account.AWS.AccessKeyID != "" || account.AWS.Profile != ""
		warn("Scope", s.Scope != "", notSent)
		warn("RoleArn", account.AWS.RoleARN != "" && hasKeys,
			"requests are signed with the keys of AccessKeyId or Profile, and no role is assumed; give the permissions to the owner of those keys, and remove RoleArn")
	case ProviderGoogle:
		hasCredentials := account.File != "" || account.User.IsSet()
		warn("ServiceAccount", account.Email != "" && hasCredentials, "the credentials in the other settings select the account; remove it, or remove those to use an account of the machine")
		warn("Scope", s.Scope != "" && isGoogleUser(c, account), "a user's tokens have the scopes that were granted at the login; remove it")
	}
}

// findIgnoredClientSettings calls warn for the settings of a signed assertion that the AuthStyle does not use.
func (s *Server) findIgnoredClientSettings(warn func(key string, isSet bool, reason string)) {
	if s.AuthStyle == styleKey {
		return
	}
	a := s.Assertion
	warn("AssertionCertificateFile", a.CertificateFile != "", reasonNoKey)
	if s.AuthStyle != styleSecret {
		warn("KeyId", a.KeyID != "", reasonNoKey)
		warn("Algorithm", a.Algorithm != "", reasonNoKey)
		warn("AssertionAudience", a.Audience != "", reasonNoKey)
	}
}

// discardSecret replaces readSecretRef for a secret that the server does not use. It removes key and its
// variant for a file, and warns about them without reading the file.
func (c *checker) discardSecret(e jsonObject, key, reason string) {
	for _, name := range []string{key, key + "File"} {
		if value, _ := e.takeString(name); value != "" {
			c.warn(e.path.child(name), "is ignored, because %s", reason)
		}
	}
}

// isGoogleUser reports whether an account has the credentials of a user who does not impersonate a service account.
func isGoogleUser(c *checker, account Account) bool {
	if account.File == "" {
		return account.User.IsSet()
	}
	content, _ := c.opts.Files.Read(account.File, maxSecretBytes) // readGoogle has reported any error.
	var file struct {
		RefreshToken     string `json:"refresh_token"`
		ImpersonationURL string `json:"service_account_impersonation_url"`
	}
	_ = json.Unmarshal(textfile.Decode(content), &file) // The provider reports a malformed file.
	return file.RefreshToken != "" && file.ImpersonationURL == ""
}

// warnIgnoredAuthority warns if AuthorityHost names another host than TokenEndpoint, which takes precedence.
func warnIgnoredAuthority(c *checker, e jsonObject) {
	hostOf := func(key string) string {
		u, err := url.Parse(valueOr(e.values[key], ""))
		if err != nil {
			return ""
		}
		return u.Hostname()
	}
	authority := valueOr(e.values["AuthorityHost"], "")
	if authority != "" && hostOf("TokenEndpoint") != "" && !strings.EqualFold(hostOf("AuthorityHost"), hostOf("TokenEndpoint")) {
		c.warn(e.path.child("AuthorityHost"), "is ignored, because TokenEndpoint is set and names another host; remove the setting that is wrong")
	}
}
