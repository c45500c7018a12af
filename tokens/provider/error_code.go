package provider

import "strings"

// Code is a stable error code for operators and dashboards.
type Code string

// The error codes for obtaining and using tokens.
const (
	CodeAcquisition   Code = "TOK-001" // the provider refused for a reason that no other code covers
	CodeExpired       Code = "TOK-002" // the token had already expired when it arrived
	CodeRefreshDue    Code = "TOK-003" // informational: the refresh window has begun
	CodeValidation    Code = "TOK-004" // the token cannot be sent in a header, or the server does not accept it
	CodeResponse      Code = "TOK-005" // the response is not a token response
	CodeRefresh       Code = "TOK-006" // a refresh failed while the cached token is still valid
	CodeTimeout       Code = "NET-001"
	CodeConnection    Code = "NET-002"
	CodeTLS           Code = "NET-003"
	CodeCredentials   Code = "AUTH-001" // the provider does not accept the client
	CodeScope         Code = "AUTH-002" // the client may not have the requested scope, audience or resource
	CodeUnavailable   Code = "AUTH-003" // the provider is down, overloaded or throttling
	CodeInternal      Code = "INT-001"
	CodeConfigInvalid Code = "CFG-002"
)

// Category returns the family of a code as it appears in metrics and in the
// error envelope.
func (c Code) Category() string {
	family, _, _ := strings.Cut(string(c), "-")
	switch family {
	case "CFG":
		return "CONFIGURATION"
	case "TOK":
		return "AUTHENTICATION"
	case "NET":
		return "NETWORK"
	case "AUTH":
		return "AUTHORIZATION"
	}
	return "INTERNAL"
}

// Advice returns the general steps that an operator can take about an error with this code. They
// apply if the error has no hint of its own. The result is never empty: an unknown code gets the
// advice of CodeInternal.
func (c Code) Advice() []string {
	switch c {
	case CodeAcquisition:
		return []string{"check how the server gets its tokens, for example TokenEndpoint, ClientId and its credential", "run orthanc-oauth doctor to find the cause"}
	case CodeExpired:
		return []string{"the next request gets a new token; if it fails, run orthanc-oauth doctor"}
	case CodeRefreshDue:
		return []string{"no action is needed; the token is renewed in the background"}
	case CodeValidation:
		return []string{"check that the archive trusts this identity provider, and that the token has the audience, scopes and roles that the archive expects (orthanc-oauth doctor shows the token's claims)", "if the identity provider keeps issuing the same token, revoke that token there"}
	case CodeResponse:
		return []string{"check that TokenEndpoint is the token endpoint and not a login page", "check whether a proxy returns an HTML page instead"}
	case CodeRefresh:
		return []string{"check that the OAuth client is still enabled at the identity provider"}
	case CodeTimeout:
		return []string{"check the routes and firewalls between this machine and the host, and Orthanc's HttpProxy", "check whether the host is overloaded"}
	case CodeConnection:
		return []string{"check the URL, its host name in DNS, and firewalls", "check Orthanc's HttpProxy"}
	case CodeTLS:
		return []string{"check the server's certificate, its name and its dates", "for a private CA, set VerifySSL to the CA's certificate file"}
	case CodeCredentials:
		return []string{"check ClientId and the credential in the server's settings, and whether that credential has expired"}
	case CodeScope:
		return []string{"check Scope, and the client's roles in the archive"}
	case CodeUnavailable:
		return []string{"see the identity provider's response in the log; token requests resume automatically"}
	case CodeConfigInvalid:
		return []string{"run orthanc-oauth check FILE on the configuration to see which setting is wrong"}
	}
	return []string{"report this as a bug, and include the error from the log"}
}
