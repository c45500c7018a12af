package provider

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// AuthStyle is how a client shows its credentials (RFC 6749, 2.3.1).
type AuthStyle string

// The styles of authentication.
const (
	AuthAuto     AuthStyle = "auto"      // each in turn, and what worked from then on
	AuthBasic    AuthStyle = "basic"     // in the Authorization header, form-urlencoded first
	AuthPost     AuthStyle = "post"      // in the form
	AuthBasicRaw AuthStyle = "basic_raw" // in the Authorization header as they are: some providers do not decode

	// These show no secret. The first three need an [Asserter].
	AuthPrivateKeyJWT   AuthStyle = "private_key_jwt"   // an assertion signed with the client's key
	AuthClientSecretJWT AuthStyle = "client_secret_jwt" // one signed with its secret
	AuthAssertionFile   AuthStyle = "assertion_file"    // what another provider has issued for the client
	AuthTLS             AuthStyle = "tls_client_auth"   // the certificate of the connection (RFC 8705)
)

var errColon = errors.New("auth style basic_raw: the client id holds a colon, which ends it there; use basic or post")

func checkStyle(cfg Config) error {
	switch cfg.AuthStyle {
	case AuthAuto, AuthBasic, AuthPost:
		return nil
	case AuthBasicRaw:
		if strings.Contains(cfg.ClientID, ":") {
			return errColon
		}
		return nil
	case AuthPrivateKeyJWT, AuthClientSecretJWT, AuthAssertionFile:
		if cfg.Assertion == nil {
			return fmt.Errorf("auth style %s: no assertion source is configured", cfg.AuthStyle)
		}
		return nil
	case AuthTLS:
		if t, ok := cfg.Transport.(*http.Transport); cfg.Transport == nil || ok && !hasClientCertificate(t) {
			return errNoCertificate
		}
		return nil
	}
	return fmt.Errorf("auth style %q: want auto, basic, post, basic_raw, private_key_jwt, client_secret_jwt, assertion_file or tls_client_auth", cfg.AuthStyle)
}

// formEncodedCredentials are id and secret as RFC 6749 wants them in Basic: providers that
// follow it refuse a raw "%" or ":".
func formEncodedCredentials(cfg Config) (id, secret string) {
	return url.QueryEscape(cfg.ClientID), url.QueryEscape(cfg.ClientSecret.Reveal())
}

// stylesToTry are those to try in turn: the configured one, the one that has worked, or
// all that make a difference. Five of ten providers do not decode Basic; most of
// them take the form, which needs no second encoding, so that comes before.
func (c *ClientCredentials) stylesToTry() []AuthStyle {
	if s := c.cfg.AuthStyle; s != AuthAuto {
		return []AuthStyle{s}
	}
	if s := c.workingStyle.Load(); s != nil {
		return []AuthStyle{*s}
	}
	all := []AuthStyle{AuthBasic, AuthPost}
	id, secret := formEncodedCredentials(*c.cfg)
	differs := id != c.cfg.ClientID || secret != c.cfg.ClientSecret.Reveal()
	if differs && !strings.Contains(c.cfg.ClientID, ":") {
		all = append(all, AuthBasicRaw)
	}
	return all
}

// otherStyleMayWork reports whether a refusal can mean that the credentials were
// looked for elsewhere or read in another way. Providers say so by name, as
// invalid_request for a missing client_id, as access_denied, or by nothing but
// their status. Anything else, a 429 above all, would only be sent twice, and so
// would what is wrong whoever the client is.
func otherStyleMayWork(e *Error) bool {
	if e.throttled || e.rule.clientAuthenticated || e.Reach == Unreachable {
		return false
	}
	switch e.OAuthError {
	case "invalid_client", "invalid_request", "unauthorized", "unauthorized_client", "access_denied":
		return true
	case "":
		return e.Status == http.StatusBadRequest || e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
	}
	return false
}

// moreInformative returns which of two refusals of one client tells an operator more; the
// first, where both tell as much. The second style is often refused for nothing but
// being the wrong one, and would hide what the first was told.
func moreInformative(first, second *Error) *Error {
	if first == nil || second.throttled || second.informationRank() > first.informationRank() {
		return second
	}
	return first
}

// informationRank ranks what a refusal tells.
func (e *Error) informationRank() int {
	switch {
	case e.Status == 0:
		return 0 // no answer
	case e.rule.credentialsMissing || e.OAuthError == "invalid_request":
		return 2 // the credentials were not found where they were
	case e.Code == CodeScope && e.OAuthError != "" && e.OAuthError != "access_denied",
		e.OAuthError == "unsupported_grant_type", e.rule.clientAuthenticated:
		return 6 // who may not have a scope has been recognised
	case e.rule.specific:
		return 5
	case e.Words.Description != "" || len(e.Words.Codes) > 0:
		return 4
	case e.OAuthError != "":
		return 3
	}
	return 1
}
