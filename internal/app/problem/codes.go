package problem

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
	"CFG-001":  {500, categoryConfiguration, "ERROR", "a required configuration key is missing", []string{"run: orthanc-oauth check FILE"}},
	"CFG-002":  {500, categoryConfiguration, "ERROR", "a configuration value is invalid", []string{"run: orthanc-oauth check FILE"}},
	"CFG-003":  {500, categoryConfiguration, "ERROR", "a referenced environment variable is not set", []string{"set the variable where Orthanc is started"}},
	"TOK-001":  {401, categoryAuthentication, "ERROR", "the token could not be acquired", []string{"check TokenEndpoint, ClientId and the client secret", "look for the cause in the log"}},
	"TOK-002":  {401, categoryAuthentication, "WARNING", "the cached token has expired", []string{"the next request asks for a new one; check that the token endpoint answers"}},
	"TOK-003":  {200, categoryAuthentication, "INFO", "the token nears its expiry", []string{"nothing to do: it is refreshed in the background"}},
	"TOK-004":  {401, categoryAuthentication, "ERROR", "the token cannot be sent, or its server refuses it again and again", []string{"check that the DICOMweb server trusts this identity provider, and that Scope, Audience and Resource are what it expects", "if the provider keeps issuing the same token, it has to end that one first"}},
	"TOK-005":  {502, categoryAuthentication, "ERROR", "unexpected response from the token endpoint", []string{"check that TokenEndpoint is the token endpoint and not a login page", "look for a proxy in between that answers with HTML"}},
	"TOK-006":  {401, categoryAuthentication, "ERROR", "the token could not be refreshed", []string{"check that the OAuth client is still enabled at the provider"}},
	"NET-001":  {504, categoryNetwork, "ERROR", "a timeout on the network", []string{"check the way to the host: routes, firewall, HttpProxy", "check whether the host is overloaded"}},
	"NET-002":  {502, categoryNetwork, "ERROR", "a connection failed", []string{"check the URL, its host name in DNS, and firewalls", "check Orthanc's HttpProxy"}},
	"NET-003":  {495, categoryNetwork, "ERROR", "TLS failed", []string{"check the server's certificate, its name and its dates", "for a private CA set VerifySSL to the CA's file"}},
	"AUTH-001": {401, categoryAuthorization, "ERROR", "the credentials were refused", []string{"check ClientId and the client secret, and whether the secret has expired"}},
	"AUTH-002": {403, categoryAuthorization, "ERROR", "the permission is missing", []string{"check Scope, and the client's roles at the DICOMweb server"}},
	"AUTH-003": {503, categoryAuthorization, "CRITICAL", "the identity provider is unavailable, or this fleet is waiting before it asks again", []string{"see the log for the provider's answer; requests resume by themselves once it grants tokens again"}},
	"REQ-001":  {404, categoryRequest, "WARNING", "the request cannot be served", []string{"check the request's address and method"}},
	"INT-001":  {500, categoryInternal, "ERROR", "an internal error", []string{"look for the cause in the log, and report it"}},
}
