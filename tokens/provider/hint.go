package provider

import (
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"

	"orthanc-oauth/internal/netx/netutil"
)

// hintRule maps a provider's error response to an error code and advice for the operator. A rule
// matches if all of its conditions hold. The hint comes from the first matching rule that has a
// hint, and the code from the first that has a code. docs/operations/messages.md shows the rules to
// operators, and a test keeps that page in sync.
type hintRule struct {
	code          string   // values of "error", separated by spaces; one must match
	aadsts        string   // Entra ID codes, separated by spaces; one must match
	phrases       []string // in lower case; all must occur in the code, description, challenge or body
	hostSuffix    string   // suffix of the endpoint's host
	pathSuffix    string   // suffix of the endpoint's path
	status        int      // the HTTP status or, if below 10, its first digit
	needsHTML     bool     // the body is HTML
	needsNoReason bool     // the response gives no reason beyond the status text

	hint                string // the cause, a semicolon, and what to do
	specific            bool   // the hint names the exact cause, not just things to check
	credentialsMissing  bool   // the provider did not find the credentials, or did not understand their style
	clientAuthenticated bool   // the provider accepted the client's credentials
	errorCode           Code
	retryable           bool // an immediate retry may succeed
	fleetWide           bool // all nodes back off, even if an intermediary sent the response
}

// hintRules is never modified. It lists the specific causes by provider first, then the standard
// OAuth error codes, and then the responses without an OAuth error.
var hintRules = []hintRule{
	// Entra ID.
	{aadsts: "7000215", specific: true, hint: "Entra ID: the client secret is wrong; configure the secret's Value, not its Secret ID"},
	{aadsts: "7000222", specific: true, hint: "Entra ID: the client secret has expired; add one under Certificates & secrets and write its Value to ClientSecretFile"},
	{aadsts: "7000218", credentialsMissing: true, hint: "Entra ID: no client secret arrived; set AuthStyle to post, and check that the secret is not empty"},
	{aadsts: "700016", specific: true, hint: "Entra ID: the tenant has no application with this ClientId; check ClientId, and TenantId or the tenant in TokenEndpoint"},
	{aadsts: "7000112", specific: true, clientAuthenticated: true, hint: "Entra ID: the application is disabled; enable it under Enterprise applications"},
	{aadsts: "7000229", specific: true, hint: "Entra ID: the application has no service principal in this tenant; create it under Enterprise applications, or grant admin consent"},
	{aadsts: "90002", specific: true, hint: "Entra ID: there is no such tenant; check TenantId or the tenant in TokenEndpoint, and AuthorityHost if it is in another cloud"},
	{aadsts: "900023 50059 50194 9001023", specific: true, hint: "Entra ID: the tenant in TokenEndpoint is neither an id nor a domain; write one of the two"},
	{aadsts: "90038 900382 900432", specific: true, hint: "Entra ID: the tenant or Scope belongs to another national cloud; correct AuthorityHost and Scope"},
	{aadsts: "700025", specific: true, hint: "Entra ID: the application is a public client; switch off Allow public client flows under Authentication"},
	{aadsts: "901002", specific: true, clientAuthenticated: true, hint: "Entra ID: this endpoint takes no Resource; set Scope instead"},
	{aadsts: "50196 90055", specific: true, errorCode: CodeUnavailable, hint: hintThrottled},
	{aadsts: "500011 50001", specific: true, clientAuthenticated: true, hint: "Entra ID: the tenant does not know what Scope asks for; for Azure DICOM set Scope to https://dicom.healthcareapis.azure.com/.default"},
	{aadsts: "650057 501051", specific: true, clientAuthenticated: true, errorCode: CodeScope, hint: "Entra ID: the application has no permission for what Scope asks for; add it under API permissions, and have an administrator consent"},
	{aadsts: "1002012", specific: true, clientAuthenticated: true, hint: "Entra ID: Scope is not one for a client secret; it must end in /.default"},
	{aadsts: "70011 700022", specific: true, clientAuthenticated: true, hint: "Entra ID: Scope is invalid; it is one resource with /.default behind it"},
	{aadsts: "53003", specific: true, clientAuthenticated: true, hint: "Entra ID: a Conditional Access policy keeps this application out, often by its address; the sign-in logs name the policy"},
	{aadsts: "1000502", specific: true, hint: hintEntraCertificate},
	{aadsts: "700027", phrases: []string{"key used is expired"}, specific: true, hint: hintEntraCertificate},
	{aadsts: "700027", specific: true, hint: "Entra ID: the assertion's signature does not verify; upload the certificate to the application, or configure the key that belongs to it"},
	{aadsts: "700024", specific: true, hint: "Entra ID: the assertion is not valid at this time; check this machine's clock, and what renews AssertionFile"},
	{aadsts: "70021 700211 700212 700213 70025", specific: true, errorCode: CodeCredentials, hint: "Entra ID: no federated credential fits; compare the token's issuer, subject and audience with those of the application. A new one takes minutes. AKS identity bindings do not work"},

	// Keycloak.
	{phrases: []string{"retrieve service account"}, specific: true, clientAuthenticated: true, hint: "Keycloak: the client has no service account; switch on Client authentication and Service accounts roles for this client"},
	{phrases: []string{"client secret not provided"}, credentialsMissing: true, hint: "Keycloak: no client secret arrived; leave AuthStyle at auto, and check that the secret is not empty"},
	{phrases: []string{"invalid client or invalid client credentials"}, hint: "Keycloak: the client or its secret is not accepted; check ClientId, the client secret (tab Credentials), and the realm in TokenEndpoint"},
	{phrases: []string{"signed jwt failed"}, specific: true, hint: "Keycloak: the client's signed JWT is not accepted, for the reason in the cause; check the client's public key (tab Keys) and AssertionAudience"},
	{phrases: []string{"realm does not exist"}, specific: true, hint: "Keycloak: there is no such realm; check the realm in TokenEndpoint, where its case matters"},
	{phrases: []string{"unable to find matching target resource method"}, specific: true, hint: hintKeycloakPath},
	{phrases: []string{"resteasy003210"}, specific: true, hint: hintKeycloakPath},
	{phrases: []string{"https required"}, specific: true, hint: "Keycloak: the realm demands https; TokenEndpoint must be https as Keycloak sees it, so a proxy before it has to pass X-Forwarded-Proto on"},

	// Auth0.
	{phrases: []string{"client is not authorized to access"}, specific: true, clientAuthenticated: true, hint: "Auth0: the application may not use the API of Audience; authorize this application there (Applications > APIs > Machine to Machine)"},
	{phrases: []string{"client-grant"}, specific: true, clientAuthenticated: true, hint: "Auth0: the application may not use the API of Audience; authorize this application there (Applications > APIs > Machine to Machine)"},
	{code: "access_denied", phrases: []string{"service not found"}, specific: true, clientAuthenticated: true, hint: hintAuth0Audience},
	{phrases: []string{"service not enabled within domain"}, specific: true, clientAuthenticated: true, hint: hintAuth0Audience},
	{phrases: []string{"non-global clients are not allowed"}, specific: true, clientAuthenticated: true, hint: "Auth0: Audience is not set; set it to the API's Identifier"},
	{phrases: []string{"grant type", "not allowed for the client"}, specific: true, clientAuthenticated: true, hint: "Auth0: the application has no client credentials grant; tick Client Credentials under Advanced Settings > Grant Types of the application"},
	{code: "access_denied", phrases: []string{"unauthorized"}, hostSuffix: ".auth0.com", specific: true, hint: "Auth0: the client secret is wrong, or the application's authentication method is none; check both under Credentials"},
	{phrases: []string{"global limit has been reached"}, specific: true, errorCode: CodeUnavailable, hint: hintThrottled},
	{phrases: []string{"monthly", "quota"}, specific: true, clientAuthenticated: true, hint: "the provider's monthly quota of tokens is used up; let the instances share tokens, and raise the plan"},

	// Cognito.
	{code: "invalid_client", hostSuffix: ".amazoncognito.com", hint: "Cognito: the app client or its secret is not accepted; check ClientId and the client secret: the app client must have been created with a secret, and the domain be that of its user pool"},
	{code: "invalid_scope invalid_grant", hostSuffix: ".amazoncognito.com", clientAuthenticated: true, specific: true, hint: "Cognito: the app client may not have this Scope; it is identifier/scope of a resource server, and must be ticked among the custom scopes of the app client"},
	{code: "unauthorized_client", hostSuffix: ".amazoncognito.com", clientAuthenticated: true, specific: true, hint: "Cognito: the app client has no client credentials grant; allow Client credentials among the OAuth grant types of the app client"},

	// Okta.
	{phrases: []string{"org authorization server", "private_key_jwt"}, specific: true, clientAuthenticated: true, hint: "Okta: the org server takes no client secret; use a custom authorization server, https://<domain>/oauth2/<id>/v1/token"},
	{phrases: []string{"policy evaluation failed"}, specific: true, clientAuthenticated: true, hint: "Okta: no access policy of the authorization server lets this client in; add a rule for Client Credentials"},
	{phrases: []string{"not configured for the authorization server"}, specific: true, clientAuthenticated: true, hint: "Okta: the authorization server does not know the scope; add the scope there, or correct Scope"},
	{phrases: []string{"default scopes", "'scope' must be provided"}, specific: true, clientAuthenticated: true, hint: "Okta: Scope is not set, and the authorization server has no default; set Scope"},
	{phrases: []string{"invalid value for 'client_id'"}, specific: true, hint: "Okta: there is no such client; check ClientId, and the authorization server in TokenEndpoint"},
	{phrases: []string{"client secret supplied for a confidential client is invalid"}, specific: true, hint: "Okta: the client secret is wrong or has been deactivated; write an active one to ClientSecretFile"},
	{code: "use_dpop_nonce invalid_dpop_proof", specific: true, clientAuthenticated: true, hint: hintDPoP},
	{phrases: []string{"dpop proof"}, specific: true, clientAuthenticated: true, hint: hintDPoP},

	// Google.
	{phrases: []string{"invalid jwt signature"}, specific: true, hint: "Google: the service account's key was deleted or belongs to another account; create a new key file"},
	{phrases: []string{"reasonable timeframe"}, specific: true, hint: "Google: the assertion is not valid at this time; check this machine's clock"},
	{phrases: []string{"oauth client was not found"}, specific: true, hint: "Google: there is no such client; check ClientId"},
	{phrases: []string{"account not found"}, specific: true, hint: "Google: the service account is disabled, deleted or misspelled; enable it, or check the key file"},
	{phrases: []string{"invalid_rapt"}, specific: true, hint: "Google: the organization has people sign in again every few hours; use a service account"},
	{phrases: []string{"iam.serviceaccounts.getaccesstoken"}, specific: true, hint: "Google: this identity may not speak for the service account; grant it roles/iam.workloadIdentityUser there"},
	{phrases: []string{"has not been used in project"}, specific: true, hint: "Google: an API is not enabled in the project; enable the one that the message names, and wait some minutes"},

	// AD FS.
	{phrases: []string{"msis9605"}, specific: true, clientAuthenticated: true, errorCode: CodeScope, hint: "AD FS: the client may not use this Resource; permit it there (Application Groups, Web API, Client Permissions)"},

	// Gateways in front of a provider.
	{phrases: []string{"subscription key"}, specific: true, hint: "Azure API Management answered and requires a subscription key; set TokenEndpoint to the provider itself"},

	// Audience, resource and expired secrets at any provider.
	{code: "invalid_request access_denied", phrases: []string{"audience"}, specific: true, clientAuthenticated: true, errorCode: CodeScope, hint: "the provider demands an Audience, or does not know this one; check Audience"},
	{code: "invalid_request", phrases: []string{"resource"}, specific: true, clientAuthenticated: true, errorCode: CodeScope, hint: "the provider demands a Resource, or does not know this one; check Resource"},
	{phrases: []string{"secret", "expired"}, specific: true, hint: "the client secret has expired; make a new one at the provider and write it to ClientSecretFile"},

	// The standard OAuth error codes. A 429 comes first, because it overrides all of them.
	{status: http.StatusTooManyRequests, errorCode: CodeUnavailable, fleetWide: true, hint: hintThrottled},
	{code: "invalid_client", errorCode: CodeCredentials, hint: "the provider does not accept this client; check ClientId and the client secret, whether it has expired, and AuthStyle"},
	{code: "unauthorized_client", errorCode: CodeCredentials, hint: "this client may not use the client credentials grant; allow it at the provider"},
	{code: "unsupported_grant_type", hint: "this endpoint gives no token for a client secret (grant client_credentials); check TokenEndpoint, or allow the grant at the provider"},
	{code: "invalid_scope scope_invalid insufficient_scope", errorCode: CodeScope, hint: "the provider does not know this Scope, or the client may not have it; check Scope"},
	{code: "invalid_target invalid_resource", errorCode: CodeScope, hint: "the provider does not know the requested resource or audience; check Resource and Audience"},
	{code: "access_denied", status: http.StatusUnauthorized, errorCode: CodeCredentials, hint: hintNotAccepted}, // Auth0 under a custom domain
	{code: "access_denied", errorCode: CodeScope, hint: "the provider denies this client access to what it requests; check Audience and Scope, and the client's rights there"},
	{code: "unauthorized", errorCode: CodeCredentials, hint: hintNotAccepted},
	{code: "invalid_request", hint: "a parameter of the token request is missing or not accepted; check Scope, Audience, Resource, EndpointParams and AuthStyle"},
	{code: "invalid_grant", hint: "the provider does not take this grant; check ClientId and TokenEndpoint"},
	{code: "server_error temporarily_unavailable", errorCode: CodeUnavailable, retryable: true, hint: "the provider has an internal error; see its status page or its log"},
	{code: "slow_down too_many_requests", errorCode: CodeUnavailable, hint: hintThrottled},

	// Responses without an OAuth error. Some gateways report by an HTML page what others report by
	// a status.
	{status: 3, errorCode: CodeResponse, hint: "TokenEndpoint redirects, which is not followed with a secret; set it to the endpoint's new address"},
	{status: http.StatusNotFound, pathSuffix: "/protocol/openid-connect/token", hint: hintKeycloakPath},
	{status: http.StatusNotFound, hint: hintNoEndpoint},
	{status: http.StatusMethodNotAllowed, hint: hintNoEndpoint},
	{status: http.StatusNetworkAuthenticationRequired, hint: hintWebPage},
	{status: 5, errorCode: CodeUnavailable, retryable: true, hint: "the provider, or a gateway in front of it, has an internal error; see its status page or its log"},
	{status: http.StatusRequestTimeout, errorCode: CodeTimeout, retryable: true},
	{needsHTML: true, hint: hintWebPage},
	{status: http.StatusForbidden, needsNoReason: true, errorCode: CodeCredentials, hint: "the provider refuses without a reason, as some do a wrong secret; check ClientId and the client secret, and then Scope and what stands in front of the provider"},
	{status: http.StatusForbidden, errorCode: CodeScope},
	{status: http.StatusUnauthorized, errorCode: CodeCredentials},
}

const (
	hintEntraCertificate = "Entra ID: the certificate has expired; renew it, and upload the new one to the application"
	hintKeycloakPath     = "Keycloak: no such path; since version 17 there is no /auth before /realms unless it is configured, and up to 16 there is"
	hintAuth0Audience    = "Auth0: there is no API with this Audience in the tenant; it is the API's Identifier, to the letter"
	hintDPoP             = "the provider demands DPoP, which is not supported; switch it off for this client"
	hintNotAccepted      = "the provider does not accept this client; check ClientId and the client secret, and AuthStyle"
	hintNoEndpoint       = "there is no token endpoint at this address; check the path of TokenEndpoint"
	hintWebPage          = "an HTML page came in the provider's place: a login page, or a proxy or firewall that inspects TLS; check TokenEndpoint and the way to it"
	hintThrottled        = "the provider throttles; the whole fleet waits as long as it asks for. Fewer, longer tokens and a shared backend help"
)

// hintUnanswered is the hint for a request that got no response.
const hintUnanswered = "the request was sent and no answer came: the provider is overloaded, or a firewall in between drops the request"

// Clue returns a code of seven letters and digits that identifies Hint, or "" if the hint is not
// one of the predefined ones. Nodes send each other this code, because the provider's text never
// leaves a node. Clue exists for package tokens; programs use Hint.
func (e *Error) Clue() string {
	name := hintCode(e.Hint)
	if hint, known := hintsByCode()[name]; !known || hint != e.Hint {
		return ""
	}
	return name
}

// HintOf returns the hint for a code from Error.Clue, or "" if this build does not know the code.
// It exists for package tokens.
func HintOf(code string) string { return hintsByCode()[code] }

var hintsByCode = sync.OnceValue(func() map[string]string {
	all := map[string]string{hintCode(hintUnanswered): hintUnanswered}
	for _, c := range hintRules {
		if c.hint != "" {
			all[hintCode(c.hint)] = c.hint
		}
	}
	return all
})

func hintCode(hint string) string {
	sum := sha256.Sum256([]byte(hint))
	return base32.StdEncoding.EncodeToString(sum[:])[:7]
}

// matchHintRule returns the first matching rule with a hint, combined with the error code of the
// first matching rule that has one. It returns the zero hintRule if none matches.
func matchHintRule(e *Error, parsed *errorResponse, endpoint *url.URL) (found hintRule) {
	if e.Status == 0 {
		return hintRule{hint: networkHint(e)}
	}
	codes, text := parsed.entraCodes(), parsed.searchText()
	var codeRule hintRule
	fleetWide := false
	for _, c := range hintRules {
		if !c.matches(e, codes, text, endpoint) || c.needsHTML && !parsed.html || c.needsNoReason && !parsed.hasNoReason() {
			continue
		}
		if found.hint == "" {
			found = c
		}
		if codeRule.errorCode == "" {
			codeRule = c
		}
		fleetWide = fleetWide || c.fleetWide
	}
	found.errorCode, found.retryable, found.fleetWide = codeRule.errorCode, codeRule.retryable, fleetWide
	return found
}

func (r *hintRule) matches(e *Error, aadsts []string, text string, endpoint *url.URL) bool {
	for _, phrase := range r.phrases {
		if !strings.Contains(text, phrase) {
			return false
		}
	}
	return (r.code == "" || e.OAuthError != "" && slices.Contains(strings.Fields(r.code), e.OAuthError)) &&
		(r.aadsts == "" || slices.ContainsFunc(strings.Fields(r.aadsts), func(code string) bool { return slices.Contains(aadsts, code) })) &&
		(r.hostSuffix == "" || strings.HasSuffix("."+strings.ToLower(endpoint.Hostname()), r.hostSuffix)) &&
		strings.HasSuffix(endpoint.Path, r.pathSuffix) &&
		(r.status == 0 || r.status == e.Status || r.status == e.Status/100)
}

// searchText returns the response's texts in lower case, for matching phrases. It contains nothing
// of an HTML page.
func (r *errorResponse) searchText() string {
	all := []string{r.code, r.description, r.challengeDescription, r.body}
	for i, text := range all {
		all[i] = text[:min(len(text), scrubWindow)]
	}
	return strings.ToLower(strings.Join(all, "\n"))
}

// networkHint returns the hint for a request that failed without a response.
func networkHint(e *Error) string {
	if e.Reach == Unanswered {
		return hintUnanswered
	}
	refused, isProxy := errors.AsType[*proxyError](e.Err)
	name, advice := netutil.DNSHint(e.Err, "TokenEndpoint")
	switch {
	case isProxy && refused.status == http.StatusProxyAuthRequired:
		return "the proxy requires credentials; check user and password in HttpProxy"
	case isProxy:
		return "the proxy does not let this host connect to the provider; allow it there, or name the provider in no_proxy"
	case name != "":
		return name + "; " + advice
	case e.Code == CodeTLS:
		return certificateHint(e.Err)
	case errors.Is(e.Err, context.Canceled):
		return ""
	case errors.Is(e.Err, io.EOF), errors.Is(e.Err, io.ErrUnexpectedEOF), errors.Is(e.Err, syscall.ECONNRESET):
		return "the connection is closed before TLS is established: by a firewall that inspects TLS, or a proxy that must be set in HttpProxy"
	case netutil.IsTimeout(e.Err):
		return "no connection within 30 s; check routes, firewall and HttpProxy. Where TCP connects and TLS does not, a packet size (MTU) on the way is too small"
	}
	return "the identity provider cannot be reached; check the host and port of TokenEndpoint, firewalls, and HttpProxy"
}

// certificateHint returns the hint for a TLS handshake that failed because of a certificate,
// version or cipher.
func certificateHint(err error) string {
	if hint := netutil.TLSHint(err, "provider", "TokenEndpoint", "TokenVerifySSL"); hint != "" {
		return hint
	}
	if netutil.HasTLSAlert(err, netutil.ClientCertAlerts) {
		return "the provider demands a client certificate, or does not take this one"
	}
	return "the provider and this host have no TLS version or cipher in common, its certificate does not verify, or it demands a client certificate"
}
