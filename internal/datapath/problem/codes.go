package problem

import "orthanc-oauth/tokens/provider"

// The error codes that the proxy and the admin routes use. Package tokens defines further codes.
const (
	CodeTimeout     = "NET-001"
	CodeConnection  = "NET-002"
	CodeTLS         = "NET-003"
	CodeCredentials = "AUTH-001"
	CodeScope       = "AUTH-002"
	CodeRequest     = "REQ-001"
	CodeInternal    = "INT-001"
	CodeAcquisition = "TOK-001"
)

// CodeInfo is the documented meaning of an error code.
type CodeInfo struct {
	Status   int // the documented HTTP status; [Problem.StatusCode] returns the status that is sent
	Category string
	Severity string
	Summary  string
	Advice   []string
}

const (
	categoryConfiguration  = "CONFIGURATION"
	categoryAuthentication = "AUTHENTICATION"
	categoryAuthorization  = "AUTHORIZATION"
	categoryNetwork        = "NETWORK"
	categoryRequest        = "REQUEST"
	categoryInternal       = "INTERNAL"
)

// codeInfos describes each error code. The table is read-only.
var codeInfos = map[string]CodeInfo{
	"CFG-001":  {500, categoryConfiguration, "ERROR", "a required configuration key is missing", provider.CodeConfigInvalid.Advice()},
	"CFG-002":  {500, categoryConfiguration, "ERROR", "a configuration value is invalid", provider.CodeConfigInvalid.Advice()},
	"CFG-003":  {500, categoryConfiguration, "ERROR", "a referenced environment variable is not set", []string{"set the variable in the environment of Orthanc or the sidecar, then restart it"}},
	"TOK-001":  {401, categoryAuthentication, "ERROR", "the token could not be acquired", provider.CodeAcquisition.Advice()},
	"TOK-002":  {401, categoryAuthentication, "WARNING", "the cached token has expired", provider.CodeExpired.Advice()},
	"TOK-003":  {200, categoryAuthentication, "INFO", "the token expires soon", provider.CodeRefreshDue.Advice()},
	"TOK-004":  {401, categoryAuthentication, "ERROR", "the token is malformed, or the archive keeps rejecting it", provider.CodeValidation.Advice()},
	"TOK-005":  {502, categoryAuthentication, "ERROR", "unexpected response from the token endpoint", provider.CodeResponse.Advice()},
	"TOK-006":  {401, categoryAuthentication, "ERROR", "the token could not be refreshed", provider.CodeRefresh.Advice()},
	"NET-001":  {504, categoryNetwork, "ERROR", "a network request timed out", provider.CodeTimeout.Advice()},
	"NET-002":  {502, categoryNetwork, "ERROR", "a connection failed", provider.CodeConnection.Advice()},
	"NET-003":  {495, categoryNetwork, "ERROR", "the TLS connection failed", provider.CodeTLS.Advice()},
	"AUTH-001": {401, categoryAuthorization, "ERROR", "the credentials were refused", provider.CodeCredentials.Advice()},
	"AUTH-002": {403, categoryAuthorization, "ERROR", "the client lacks a required permission", provider.CodeScope.Advice()},
	"AUTH-003": {503, categoryAuthorization, "CRITICAL", "the identity provider is unavailable, or token requests are paused after a failure", provider.CodeUnavailable.Advice()},
	"REQ-001":  {404, categoryRequest, "WARNING", "the request cannot be served", []string{"check the request's address and method"}},
	"INT-001":  {500, categoryInternal, "ERROR", "an internal error", provider.CodeInternal.Advice()},
}
