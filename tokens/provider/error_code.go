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
	CodeConfigMissing Code = "CFG-001"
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

// Severity returns the code's severity: INFO, WARNING, ERROR or CRITICAL.
func (c Code) Severity() string {
	switch c {
	case CodeRefreshDue:
		return "INFO"
	case CodeExpired:
		return "WARNING"
	case CodeUnavailable:
		return "CRITICAL"
	}
	return "ERROR"
}

// HTTPStatus returns the status that the error envelope pairs with a code.
func (c Code) HTTPStatus() int {
	switch c {
	case CodeRefreshDue:
		return 200
	case CodeAcquisition, CodeExpired, CodeValidation, CodeRefresh, CodeCredentials:
		return 401
	case CodeScope:
		return 403
	case CodeTLS:
		return 495 // not registered with IANA, but the documentation promises it
	case CodeResponse, CodeConnection:
		return 502
	case CodeUnavailable:
		return 503
	case CodeTimeout:
		return 504
	}
	return 500
}
