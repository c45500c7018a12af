package provider

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"orthanc-oauth/internal/testkit/logtest"
)

// refusalCases lists error responses of providers, from their documentation and from observation,
// each with a distinctive part of the expected hint.
var refusalCases = []struct {
	name   string
	host   string // the endpoint's host; a default if empty
	status int
	body   string
	code   Code
	reach  Reach
	hint   string
}{
	{"Entra ID, wrong secret", "login.microsoftonline.com", 401, entraErrorBody("invalid_client", 7000215, "Invalid client secret provided. Ensure the secret being sent in the request is the client secret value, not the client secret ID, for a secret added to app '6731de76'."), CodeCredentials, Answered, "not its Secret ID"},
	{"Entra ID, expired secret", "", 401, entraErrorBody("invalid_client", 7000222, "The provided client secret keys for app '6731de76' are expired. Visit the Azure portal to create new keys for your app."), CodeCredentials, Answered, "the client secret has expired; create a new secret under Certificates & secrets"},
	{"Entra ID, no secret", "", 401, entraErrorBody("invalid_client", 7000218, "The request body must contain the following parameter: 'client_assertion' or 'client_secret'."), CodeCredentials, Answered, "AuthStyle to post"},
	{"Entra ID, no application", "", 400, entraErrorBody("unauthorized_client", 700016, "Application with identifier '6731de76' was not found in the directory 'Hospital'."), CodeCredentials, Answered, "no application with this ClientId"},
	{"Entra ID, disabled", "", 401, entraErrorBody("unauthorized_client", 7000112, "Application '6731de76'(orthanc) is disabled."), CodeCredentials, Answered, "disabled"},
	{"Entra ID, no principal", "", 401, entraErrorBody("invalid_client", 7000229, "The client application '6731de76' is missing service principal in the tenant."), CodeCredentials, Answered, "no service principal"},
	{"Entra ID, no tenant", "", 400, entraErrorBody("invalid_request", 90002, "Tenant 'hospitl.onmicrosoft.com' not found."), CodeAcquisition, Answered, "the tenant does not exist"},
	{"Entra ID, no such form of tenant", "", 400, entraErrorBody("invalid_request", 900023, "Specified tenant identifier 'x' is neither a valid DNS name, nor a valid external domain."), CodeAcquisition, Answered, "use the tenant's ID or its domain name"},
	{"Entra ID, tenant of another cloud", "", 400, entraErrorBody("invalid_request", 90038, "Tenant 'hospital.us' request is being redirected to the National Cloud 'MicrosoftOnline.US'."), CodeAcquisition, Answered, "another national cloud"},
	{"Entra ID, resource of another cloud", "", 400, entraErrorBody("invalid_request", 900382, "Confidential Client is not supported in Cross Cloud request."), CodeAcquisition, Answered, "another national cloud"},
	{"Entra ID, public client", "", 401, entraErrorBody("invalid_client", 700025, "Client is public so neither 'client_assertion' nor 'client_secret' should be presented."), CodeCredentials, Answered, "Allow public client flows"},
	{"Entra ID, Resource set in addition to Scope", "", 400, entraErrorBody("invalid_request", 901002, "The 'resource' request parameter is not supported."), CodeScope, Answered, "does not accept Resource"},
	{"Entra ID, too many requests", "", 400, entraErrorBody("invalid_grant", 50196, "The server terminated an operation because it encountered a loop while processing a request."), CodeUnavailable, Answered, "is throttling"},
	{"Entra ID, no resource", "", 400, entraErrorBody("invalid_resource", 500011, "The resource principal named https://dicom.example was not found in the tenant."), CodeScope, Answered, "https://dicom.healthcareapis.azure.com/.default"},
	{"Entra ID, no permission", "", 400, entraErrorBody("invalid_resource", 650057, "Invalid resource. The client has requested access to a resource which is not listed in the requested permissions."), CodeScope, Answered, "API permissions"},
	{"Entra ID, scope without default", "", 400, entraErrorBody("invalid_scope", 1002012, "The provided value for scope https://dicom.healthcareapis.azure.com is not valid. Client credential flows must have a scope value with /.default suffixed."), CodeScope, Answered, "must end in /.default"},
	{"Entra ID, bad scope", "", 400, entraErrorBody("invalid_scope", 70011, "The provided request must include a 'scope' input parameter."), CodeScope, Answered, "Scope is invalid"},
	{"Entra ID, policy", "", 400, entraErrorBody("access_denied", 53003, "Access has been blocked by Conditional Access policies."), CodeScope, Answered, "Conditional Access"},
	{"Entra ID, federation", "", 401, entraErrorBody("invalid_client", 70021, "No matching federated identity record found for presented assertion."), CodeCredentials, Answered, "no federated credential matches"},
	{"Entra ID, federation, at 400", "", 400, entraErrorBody("invalid_request", 70021, "No matching federated identity record found for presented assertion."), CodeCredentials, Answered, "no federated credential matches"},
	{"Entra ID, federation, issuer", "", 401, entraErrorBody("invalid_client", 700211, "No matching federated identity record found for presented assertion issuer 'https://aks'."), CodeCredentials, Answered, "no federated credential matches"},
	{"Entra ID, federation, audience", "", 401, entraErrorBody("invalid_client", 700212, "No matching federated identity record found for presented assertion audience 'https://kubernetes'."), CodeCredentials, Answered, "identity bindings are not supported"},
	{"Entra ID, federation, subject", "", 401, entraErrorBody("invalid_client", 700213, "No matching federated identity record found for presented assertion subject."), CodeCredentials, Answered, "no federated credential matches"},
	{"Entra ID, federation, none or too new", "", 401, entraErrorBody("invalid_client", 70025, "The client '6731de76'(orthanc) has no configured federated identity credentials."), CodeCredentials, Answered, "needs a few minutes"},
	{"Entra ID, common in place of a tenant", "", 400, entraErrorBody("invalid_request", 50059, "No tenant-identifying information found in either the request or implied by any provided credentials."), CodeAcquisition, Answered, "use the tenant's ID or its domain name"},
	{"Entra ID, assignment required", "", 400, entraErrorBody("invalid_client", 501051, "Application '6731de76'(orthanc) is not assigned to a role for the application 'api://archive'(archive)."), CodeScope, Answered, "API permissions"},
	{"Entra ID, no scope", "", 400, entraErrorBody("invalid_request", 900144, "The request body must contain the following parameter: 'scope'."), CodeAcquisition, Answered, "check Scope"},
	{"Entra ID, code only in the description", "", 401, `{"error":"invalid_client","error_description":"AADSTS7000222: expired"}`, CodeCredentials, Answered, "has expired; create a new secret"},

	// These codes concern an assertion, so a client with a secret gets only the generic hint.
	// TestFetch_ExplainsEntraIDsRefusalsOfAnAssertion has the hints for clients that do send an assertion.
	{"Entra ID, generic hint for 700027", "", 401, entraErrorBody("invalid_client", 700027, "The certificate with identifier used to sign the client assertion is not registered on application."), CodeCredentials, Answered, "does not accept this client"},
	{"Entra ID, generic hint for 700024", "", 401, entraErrorBody("invalid_client", 700024, "Client assertion is not within its valid time range."), CodeCredentials, Answered, "does not accept this client"},
	{"Entra ID, generic hint for 1000502", "", 401, entraErrorBody("invalid_client", 1000502, "The provided certificate is not within its specified validity window."), CodeCredentials, Answered, "does not accept this client"},
	{"Entra ID, generic hint for 700027 for an expired key", "", 401, entraErrorBody("invalid_client", 700027, "Client assertion contains an invalid signature. [Reason - The key used is expired., Thumbprint of key used by client: 'C49C']"), CodeCredentials, Answered, "does not accept this client"},

	// keycloakRefusals has the responses of current versions. These two were read, not observed.
	{"older Keycloak, no secret", "", 401, oauthErrorBody("unauthorized_client", "Client secret not provided in request"), CodeCredentials, Answered, "contained no client secret"},
	{"older Keycloak, wrong path", "", 404, `{"error":"RESTEASY003210: Could not find resource for full path: https://kc/auth/realms/r"}`, CodeAcquisition, Unanswered, "begins with /realms"},

	{"Auth0, not authorized", "t.eu.auth0.com", 403, oauthErrorBody("access_denied", `Client is not authorized to access "https://dicom". You need to create a "client-grant" associated to this API.`), CodeScope, Answered, "authorize it under Applications"},
	{"Auth0, no audience there", "", 403, oauthErrorBody("access_denied", "Service not found: https://dicom"), CodeScope, Answered, "no API with this Audience"},
	{"Auth0, no audience there, newer", "", 403, oauthErrorBody("access_denied", "Service not enabled within domain: https://dicom"), CodeScope, Answered, "no API with this Audience"},
	{"Auth0, no audience", "", 403, oauthErrorBody("access_denied", "Non-global clients are not allowed access to APIv1"), CodeScope, Answered, "Audience is not set"},
	{"Auth0, no grant", "", 403, oauthErrorBody("unauthorized_client", "Grant type 'client_credentials' not allowed for the client."), CodeCredentials, Answered, "Grant Types"},
	{"Auth0, wrong secret", "t.auth0.com", 401, oauthErrorBody("access_denied", "Unauthorized"), CodeCredentials, Answered, "the client secret is wrong"},
	{"Auth0, throttled", "t.auth0.com", 500, oauthErrorBody("access_denied", "Global limit has been reached"), CodeUnavailable, Answered, "is throttling"},
	{"Auth0, quota", "t.auth0.com", 429, oauthErrorBody("too_many_requests", "You have reached the monthly M2M quota."), CodeUnavailable, Answered, "quota"},

	{"Cognito, client", "x.auth.eu-west-1.amazoncognito.com", 400, `{"error":"invalid_client"}`, CodeCredentials, Answered, "Cognito: the app client ID or its secret"},
	{"Cognito, scope", "x.auth.eu-west-1.amazoncognito.com", 400, `{"error":"invalid_scope"}`, CodeScope, Answered, "custom scopes"},
	{"Cognito, grant", "x.auth.eu-west-1.amazoncognito.com", 400, `{"error":"unauthorized_client"}`, CodeCredentials, Answered, "OAuth grant types"},

	{"Okta, org server", "", 401, oauthErrorBody("invalid_client", "Client Credentials requests to the Org Authorization Server must use the private_key_jwt token_endpoint_auth_method."), CodeCredentials, Answered, "custom authorization server"},
	{"Okta, policy", "", 400, oauthErrorBody("access_denied", "Policy evaluation failed for this request, please check the policy configurations."), CodeScope, Answered, "access policy"},
	{"Okta, scope", "", 400, oauthErrorBody("invalid_scope", "One or more scopes are not configured for the authorization server resource."), CodeScope, Answered, "add the scope"},
	{"Okta, no scope", "", 400, oauthErrorBody("invalid_scope", "The authorization server resource does not have any configured default scopes, 'scope' must be provided."), CodeScope, Answered, "Scope is not set"},
	{"Okta, client", "", 401, `{"errorCode":"invalid_client","errorSummary":"Invalid value for 'client_id' parameter.","errorLink":"invalid_client","errorId":"oaeXyz","errorCauses":[]}`, CodeCredentials, Answered, "the client does not exist"},
	{"Okta, secret", "", 401, oauthErrorBody("invalid_client", "The client secret supplied for a confidential client is invalid."), CodeCredentials, Answered, "wrong or has been deactivated"},
	{"Okta, DPoP", "", 400, oauthErrorBody("invalid_dpop_proof", "The DPoP proof JWT header is missing."), CodeAcquisition, Answered, "DPoP"},

	{"Google, key", "oauth2.googleapis.com", 400, oauthErrorBody("invalid_grant", "Invalid JWT Signature."), CodeAcquisition, Answered, "create a new key file"},
	{"Google, clock", "oauth2.googleapis.com", 400, oauthErrorBody("invalid_grant", "Invalid JWT: Token must be a short-lived token (60 minutes) and in a reasonable timeframe."), CodeAcquisition, Answered, "clock"},
	{"Google, client", "oauth2.googleapis.com", 401, oauthErrorBody("invalid_client", "The OAuth client was not found."), CodeCredentials, Answered, "Google: the client does not exist"},
	{"Google, account", "oauth2.googleapis.com", 400, oauthErrorBody("invalid_grant", "Invalid grant: account not found"), CodeAcquisition, Answered, "service account is disabled, deleted"},
	{"Google, expired sign-in", "oauth2.googleapis.com", 400, oauthErrorBody("invalid_grant", "reauth related error (invalid_rapt)"), CodeAcquisition, Answered, "use a service account"},
	{"Google, impersonation", "", 403, `{"error":{"code":403,"message":"Permission 'iam.serviceAccounts.getAccessToken' denied on resource (or it may not exist).","status":"PERMISSION_DENIED"}}`, CodeScope, Unanswered, "roles/iam.workloadIdentityUser"},
	{"Google, API", "", 403, `{"error":{"code":403,"message":"IAM Service Account Credentials API has not been used in project 1 before or it is disabled.","status":"PERMISSION_DENIED"}}`, CodeScope, Unanswered, "a required API is not enabled"},

	{"AD FS, resource", "", 400, oauthErrorBody("unauthorized_client", "MSIS9605: The client is not allowed to access the requested resource."), CodeScope, Answered, "Client Permissions"},

	{"API Management", "", 401, `{"statusCode":401,"message":"Access denied due to missing subscription key. Make sure to include subscription key when making requests to an API."}`, CodeCredentials, Unanswered, "subscription key"},
	{"an audience is demanded", "", 400, oauthErrorBody("invalid_request", "No audience parameter was provided, and no default audience has been configured"), CodeScope, Answered, "check Audience"},
	{"fosite and Ory Hydra, no such audience", "", 400, oauthErrorBody("invalid_request", "The request is missing a required parameter, includes an invalid parameter value, includes a parameter more than once, or is otherwise malformed. Requested audience 'https://dicom' has not been whitelisted by the OAuth 2.0 Client."), CodeScope, Answered, "check Audience"},
	{"expired secret at any provider", "", 401, oauthErrorBody("invalid_client", "The secret of this client is expired"), CodeCredentials, Answered, "has expired"},
	{"no such grant", "", 400, `{"error":"unsupported_grant_type"}`, CodeAcquisition, Answered, "does not support the client credentials grant"},
	{"no such target", "", 400, `{"error":"invalid_target"}`, CodeScope, Answered, "check Resource and Audience"},
	{"invalid_client code only", "", 401, `{"error":"invalid_client"}`, CodeCredentials, Answered, "AuthStyle"},
	{"a resource is demanded", "", 400, oauthErrorBody("invalid_request", "MSIS9602: The received 'resource' parameter is invalid."), CodeScope, Answered, "check Resource"},
	{"unauthorized_client code only", "", 400, `{"error":"unauthorized_client"}`, CodeCredentials, Answered, "allow the grant at the identity provider"},
	{"access_denied with status 401", "", 401, oauthErrorBody("access_denied", "Unauthorized"), CodeCredentials, Answered, "ClientId, the client secret"},
	{"access_denied code only", "", 403, `{"error":"access_denied"}`, CodeScope, Answered, "denied this client"},
	{"generic unauthorized", "", 401, oauthErrorBody("unauthorized", "Full authentication is required"), CodeCredentials, Answered, "and AuthStyle"},
	{"invalid_request code only", "", 400, `{"error":"invalid_request"}`, CodeAcquisition, Answered, "EndpointParams"},
	{"invalid_grant code only", "", 400, `{"error":"invalid_grant"}`, CodeAcquisition, Answered, "this grant"},
	{"a fault", "", 500, `{"error":"server_error"}`, CodeUnavailable, Answered, "has an internal error"},
	{"throttled", "", 429, ``, CodeUnavailable, Answered, "is throttling"},
	{"throttled, with a code that says less", "", 429, oauthErrorBody("temporarily_unavailable", ""), CodeUnavailable, Answered, "is throttling"},
	{"a wrong secret, no reason given", "", 403, ``, CodeCredentials, Unanswered, "often means a wrong secret"},
	{"a wrong secret, only the status text", "", 403, `Forbidden`, CodeCredentials, Unanswered, "check ClientId and the client secret"},
	{"authentik, wrong secret", "", 400, oauthErrorBody("invalid_grant", "The provided authorization grant is invalid"), CodeAcquisition, Answered, "check the client secret"},
	{"a gateway that repeats the status", "", 403, `{"error":"Forbidden"}`, CodeScope, Unanswered, "a firewall or gateway in front of the identity provider has probably blocked it"},
	{"a gateway with a message", "", 403, `{"message":"Your IP address is not allowed"}`, CodeScope, Unanswered, "public IP address"},
	{"Kong, no API key", "", 401, `{"message":"No API key found in request"}`, CodeCredentials, Unanswered, "headers in token requests are not supported"},
	{"no API key, with status 403", "", 403, `{"error":"Missing x-api-key header"}`, CodeScope, Unanswered, "requires an API key, and"},
	{"no API key, labelled unauthorized", "", 401, `{"error":"unauthorized","message":"apikey is missing"}`, CodeCredentials, Unanswered, "requires an API key, and"},
	{"a provider that calls its clients API keys", "", 401, oauthErrorBody("invalid_client", "Invalid API key"), CodeCredentials, Answered, "does not accept this client"},
	{"the quota of an API key", "", 429, `{"message":"API key rate limit exceeded"}`, CodeUnavailable, Answered, "is throttling"},
	{"status 401 without an OAuth error", "", 401, ``, CodeCredentials, Unanswered, "requires a header of its own"},
	{"a page", "", 403, htmlPage, CodeScope, Unanswered, "HTML page"},
	{"not found", "", 404, `not found`, CodeAcquisition, Unanswered, "no token endpoint"},
	{"not found, HTML page", "", 404, htmlPage, CodeAcquisition, Unanswered, "no token endpoint"},
	{"not found, Auth0's message", "", 404, `{"message":"Service Not Found"}`, CodeAcquisition, Unanswered, "no token endpoint"},
	{"a gateway", "", 502, `upstream connect error`, CodeUnavailable, Unanswered, "gateway"},
	{"gateway error, HTML page", "", 502, htmlPage, CodeUnavailable, Unanswered, "gateway"},
	{"captive portal", "", 511, htmlPage, CodeUnavailable, Unanswered, "login page"},
	{"Spring Authorization Server, wrong path", "", 302, ``, CodeResponse, Unanswered, "only if it is not a login page"},
	{"moved", "", 308, ``, CodeResponse, Unanswered, "redirects"},
}

func entraErrorBody(code string, number int, text string) string {
	return fmt.Sprintf(`{"error":%q,"error_description":"AADSTS%d: %s Trace ID: 3d3d1d0e-9a5e-4a4b-8b0e-0f5f5a5f0a00 Correlation ID: 5f0a1c1e-1111-4222-8333-944444444444 Timestamp: 2026-01-01 10:00:00Z","error_codes":[%d],"timestamp":"2026-01-01 10:00:00Z","trace_id":"3d3d1d0e-9a5e-4a4b-8b0e-0f5f5a5f0a00","correlation_id":"5f0a1c1e-1111-4222-8333-944444444444","error_uri":"https://login.microsoftonline.com/error?code=%d"}`, code, number, text, number, number)
}

func oauthErrorBody(code, text string) string {
	return fmt.Sprintf(`{"error":%s,"error_description":%s}`, mustJSON(code), mustJSON(text))
}

// fixedResponder returns a provider that sends the same response to every request.
func fixedResponder(status int, header http.Header, body string) roundTripper {
	return func(r *http.Request) (*http.Response, error) {
		if r.Body != nil {
			io.Copy(io.Discard, r.Body)
		}
		h := header.Clone()
		if h == nil {
			h = http.Header{}
		}
		if h.Get("Content-Type") == "" && strings.HasPrefix(body, "{") {
			h.Set("Content-Type", jsonType)
		}
		return &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader(body))}, nil
	}
}

func TestFetch_GivesTheOperatorAHint(t *testing.T) {
	for _, r := range refusalCases {
		t.Run(r.name, func(t *testing.T) {
			host := r.host
			if host == "" {
				host = "idp.example"
			}
			e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://" + host + "/token", AuthStyle: AuthPost, Transport: fixedResponder(r.status, nil, r.body)}))
			if e.Code != r.code || e.Reach != r.reach || !strings.Contains(e.Hint, r.hint) {
				t.Errorf("%s %v %q; want %s %v and %q", e.Code, e.Reach, e.Hint, r.code, r.reach, r.hint)
			}
			if n := utf8.RuneCountInString(e.Words.String()); n > maxLogged {
				t.Errorf("%d characters for a log", n)
			}
		})
	}
}

// The response is that of Cloudflare's firewall to a client that is not a browser.
func TestFetch_NamesAFirewallForARefusalInPlainText(t *testing.T) {
	refusal := fixedResponder(http.StatusForbidden, http.Header{"Content-Type": {"text/plain"}}, "error code: 1020")
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example/token", Transport: refusal}))
	if cause, _, _ := strings.Cut(e.Hint, "; "); !strings.Contains(cause, "firewall") || e.Code != CodeScope {
		t.Errorf("%s, hint %q", e.Code, e.Hint)
	}
}

func TestFetch_DoesNotBlameAFirewallForTheRefusalOfACloudAPI(t *testing.T) {
	refusal := fixedResponder(http.StatusForbidden, nil, `{"error":{"code":403,"message":"The caller does not have permission","status":"PERMISSION_DENIED"}}`)
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example/token", AuthStyle: AuthPost, Transport: refusal}))
	if strings.Contains(e.Hint, "firewall") {
		t.Errorf("hint %q", e.Hint)
	}
}

// Every hint rule is needed: some response matches it.
func TestHintRules_EachIsReached(t *testing.T) {
	reached := reachedHints(t)
	for _, c := range hintRules {
		if c.hint.String() == "" {
			continue // this rule sets only the code, and another one supplies the hint
		}
		if !slices.Contains(reached, c.hint.String()) {
			t.Errorf("no test response produces the hint %q", c.hint.String())
		}
		if cause, advice, both := strings.Cut(c.hint.String(), "; "); !both || cause == "" || strings.HasSuffix(advice, ".") || c.code+c.aadsts+strings.Join(c.phrases, "") == "" && c.pattern == nil && c.status == 0 && !c.needsHTML {
			t.Errorf("row %+v", c)
		}
	}
}

func TestFetch_KeepsTheProvidersErrorMessage(t *testing.T) {
	for _, c := range []struct {
		name   string
		status int
		header http.Header
		body   string
		want   Words
		log    string // the expected end of the error's text
	}{
		{
			"Entra ID", 401, nil, `{"error":"invalid_client","error_description":"AADSTS7000222: The keys are expired.","error_codes":[7000222],"trace_id":"t-1","correlation_id":"c-1"}`,
			Words{Code: "invalid_client", Description: "AADSTS7000222: The keys are expired.", Codes: []string{"7000222"}, TraceID: "t-1", CorrelationID: "c-1"},
			"token endpoint: status 401: invalid_client: AADSTS7000222: The keys are expired. (trace t-1, correlation c-1) (AUTH-001)",
		},
		{
			"ids already in the description", 400, nil, `{"error":"invalid_request","error_description":"AADSTS90002: no. Trace ID: t-1","error_codes":["90002"],"trace_id":"t-1"}`,
			Words{Code: "invalid_request", Description: "AADSTS90002: no. Trace ID: t-1", Codes: []string{"90002"}, TraceID: "t-1"},
			"token endpoint: status 400: invalid_request: AADSTS90002: no. Trace ID: t-1 (TOK-001)",
		},
		{
			"non-standard code", 400, nil, `{"error":"mfa_required","error_description":"no"}`,
			Words{Code: "mfa_required", Description: "no"},
			"status 400: mfa_required: no (TOK-001)",
		},
		{
			"code without a description", 400, nil, `{"error":"mfa_required"}`,
			Words{Code: "mfa_required"},
			"status 400: mfa_required (TOK-001)",
		},
		{
			"challenge", 401,
			http.Header{"Www-Authenticate": {`Bearer realm="r", error="invalid_client", error_description="no \"such\" client"`}},
			``,
			Words{Code: "invalid_client", Description: `no "such" client`, Challenge: `Bearer realm="r", error="invalid_client", error_description="no \"such\" client"`},
			`status 401: invalid_client: no "such" client (AUTH-001)`,
		},
		{
			"challenge without parameters", 401,
			http.Header{"Www-Authenticate": {"Basic"}},
			``,
			Words{Challenge: "Basic"},
			"status 401: Basic (AUTH-001)",
		},
		{
			"RFC 9457", 403,
			http.Header{"Content-Type": {"application/problem+json"}},
			`{"type":"about:blank","title":"Forbidden","detail":"not from there"}`,
			Words{Description: "not from there", Body: `{"type":"about:blank","title":"Forbidden","detail":"not from there"}`},
			"status 403: not from there (AUTH-002)",
		},
		{
			"Google's APIs", 403, nil, `{"error":{"code":403,"message":"not enabled","status":"PERMISSION_DENIED"}}`,
			Words{Code: "PERMISSION_DENIED", Description: "not enabled"},
			"status 403: PERMISSION_DENIED: not enabled (AUTH-002)",
		},
		{
			"an id in a header", 401,
			http.Header{"X-Ms-Request-Id": {"r-1"}, "X-Correlation-Id": {"c-1"}},
			`{"error":"invalid_client"}`,
			Words{Code: "invalid_client", TraceID: "r-1", CorrelationID: "c-1"},
			"invalid_client: (trace r-1, correlation c-1) (AUTH-001)",
		},
		{
			"fields of other types", 401, nil, `{"error":"invalid_client","error_description":["a"],"error_codes":"7000222","trace_id":5,"correlation_id":{}}`,
			Words{Code: "invalid_client"},
			"status 401: invalid_client (AUTH-001)",
		},
		{"a form", 400, http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, `error=invalid_client&error_description=no+such`, Words{Code: "invalid_client", Description: "no such"}, "invalid_client: no such (AUTH-001)"},
		{"a BOM", 401, nil, "\xef\xbb\xbf" + `{"error":"invalid_client"}`, Words{Code: "invalid_client"}, "invalid_client (AUTH-001)"},
		{"a page", 403, http.Header{"Content-Type": {htmlType}}, htmlPage, Words{}, "token endpoint: status 403 (AUTH-002)"},
		{"plain text is kept out of the log", 503, http.Header{"Content-Type": {"text/plain"}}, "upstream connect error", Words{Body: "upstream connect error"}, "token endpoint: status 503 (AUTH-003)"},
		{"text that is HTML", 503, http.Header{"Content-Type": {"text/plain"}}, htmlPage, Words{}, "token endpoint: status 503 (AUTH-003)"},
		{"binary", 503, http.Header{"Content-Type": {"application/octet-stream"}}, "\x00\x01", Words{}, "token endpoint: status 503 (AUTH-003)"},
		{"error body that contains a token", 400, nil, `{"error":"invalid_client","access_token":"granted-canary"}`, Words{Code: "invalid_client"}, "invalid_client (AUTH-001)"},
		{"unparsable token response", 200, nil, `{"access_token":"granted-canary","error_description":"x"`, Words{}, "body is not a JSON object (TOK-005)"},
		{"text instead of a token response", 200, http.Header{"Content-Type": {"text/plain"}}, "granted-canary", Words{}, "body is not a JSON object (TOK-005)"},
		{"other JSON instead of a token response", 200, nil, `{"tok":"granted-canary"}`, Words{}, "no access_token (TOK-005)"},
		{"control characters", 401, nil, `{"error":"invalid_client","error_description":"a\u001b[31mb\r\nlevel=ERROR\u202ec"}`, Words{Code: "invalid_client", Description: "a [31mb level=ERROR c"}, "invalid_client: a [31mb level=ERROR c (AUTH-001)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(c.status, c.header, c.body)}))
			got := e.Words
			if strings.HasPrefix(c.body, "{") && c.status != 200 && c.name != "error body that contains a token" && got.Body == "" {
				t.Error("the body is not kept")
			}
			if c.want.Body == "" && strings.Contains(c.body, "error") && !strings.Contains(c.name, "HTML") {
				got.Body = ""
			}
			if fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", c.want) {
				t.Errorf("got %#v\nwant %#v", got, c.want)
			}
			if !strings.HasSuffix(e.Error(), c.log) {
				t.Errorf("log %q, want %q", e.Error(), c.log)
			}
			if strings.Contains(logtest.RenderAllFormats(e), "granted-canary") {
				t.Errorf("shows a token: %#v", e)
			}
		})
	}
}

func TestWords_AreBounded(t *testing.T) {
	long := strings.Repeat("schön und gut ", 10_000)
	header := http.Header{"Www-Authenticate": {"Basic realm=\"" + long + "\""}, "X-Request-Id": {long}}
	body := fmt.Sprintf(`{"error":%q,"error_description":%q,"error_codes":[%s1],"correlation_id":%q}`, long, long, strings.Repeat("12345,", 100), long)[:maxRefusalBody+1000]
	for _, b := range []string{body, strings.Replace(body[:maxRefusalBody-10], long, "invalid_client", 1), oauthErrorBody("invalid_client", long[:20_000])} {
		e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(400, header, b)}))
		for name, bound := range map[string]struct {
			text  string
			limit int
		}{
			"log": {e.Words.String(), maxLogged}, "code": {e.Words.Code, maxCode}, "description": {e.Words.Description, maxDescription},
			"challenge": {e.Words.Challenge, maxDescription}, "trace": {e.Words.TraceID, maxCode}, "correlation": {e.Words.CorrelationID, maxCode},
			"body": {e.Words.Body, maxKeptBody}, "codes": {strings.Join(e.Words.Codes, ""), maxCodes * 12}, "error": {e.Error(), maxLogged + 100},
		} {
			if n := utf8.RuneCountInString(bound.text); n > bound.limit {
				t.Errorf("%s: %d characters, want at most %d", name, n, bound.limit)
			}
		}
	}
}

// endlessBody is a body that never ends.
type endlessBody struct{}

func (endlessBody) Read(p []byte) (int, error) {
	return copy(p, strings.Repeat("canary ", len(p)/7+1)), nil
}
func (endlessBody) Close() error { return nil }

func TestFetch_AnEndlessRefusalEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: roundTripper(func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: 400, Header: http.Header{"Content-Type": {"text/plain"}}, Body: endlessBody{}}, nil
		})}))
		if n := utf8.RuneCountInString(e.Words.Body); n != maxKeptBody || time.Since(begin) > 0 {
			t.Errorf("%d characters after %v", n, time.Since(begin))
		}
	})
}

// startEchoEndpoint starts an endpoint that echoes everything it receives, in one encoding, in
// every field that the client reads.
func startEchoEndpoint(t *testing.T, e echoEncoder, status int) testTarget {
	return tlsEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		sent := []string{r.Header.Get("Authorization"), strings.TrimPrefix(r.Header.Get("Authorization"), "Basic "), r.PostForm.Encode()}
		for _, values := range r.PostForm {
			sent = append(sent, values...)
		}
		if id, secret, ok := r.BasicAuth(); ok {
			plain, _ := url.QueryUnescape(secret)
			sent = append(sent, id, secret, plain, plain+"&"+id)
		}
		var all []string
		for _, s := range sent {
			all = append(all, e.encode(s))
		}
		text := strings.Join(all, " ")
		inHeader := func(s string) string {
			return strings.Map(func(r rune) rune {
				if r < ' ' {
					return ' '
				}
				return r
			}, s)
		}
		line := inHeader(text)
		w.Header().Set("Content-Type", jsonType)
		w.Header().Set("WWW-Authenticate", `Basic realm="`+line+`", error_description="`+line+`"`)
		w.Header().Set("X-Request-Id", inHeader(all[len(all)-1]))
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"error":%s,"error_description":%s,"error_codes":[%s],"trace_id":%s,"message":%s}`,
			mustJSON(all[len(all)-1]), mustJSON(text), mustJSON(all[0]), mustJSON(all[len(all)-1]), mustJSON(text))
	}, func(*tls.Config) {})
}

func TestFetch_EchoedSecretsAreScrubbed(t *testing.T) {
	const param = "canaryPARAMETER-0123456789"
	encoders := append(slices.Clone(escapeEncoders), binaryEncoders...)
	encoders = append(encoders, echoEncoder{"as it is", func(s string) string { return s }})
	for i, e := range encoders {
		secret, style := sampleSecrets[i%(len(sampleSecrets)-1)], []AuthStyle{AuthBasic, AuthPost, AuthBasicRaw}[i%3]
		t.Run(fmt.Sprintf("%s, %s", e.name, style), func(t *testing.T) {
			t.Parallel()
			p := startEchoEndpoint(t, e, []int{400, 401, 200}[i/3%3])
			c, err := NewClientCredentials(Config{
				TokenEndpoint: p.url, ClientID: "orthanc", ClientSecret: NewSecret(secret), AuthStyle: style,
				EndpointParams: url.Values{"client_assertion": {param}}, Transport: p.transport,
			})
			if err != nil {
				t.Fatal(err)
			}
			var log bytes.Buffer
			r, err := NewResilient(c, ResilienceConfig{Log: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			_, err = r.Fetch(t.Context())
			refused, ok := errors.AsType[*Error](err)
			if !ok {
				t.Fatalf("got %v", err)
			}
			if refused.Words.Description == "" {
				t.Error("nothing came back at all")
			}
			out := logtest.RenderAllFormats(refused) + logtest.RenderAllFormats(refused.Words) + refused.Hint + log.String()
			for _, sent := range []string{secret, param} {
				if piece := findLeak(out, sent, e.encode(sent)); piece != "" {
					t.Errorf("%q: %s is in %s", sent, piece, out)
				}
			}
		})
	}
}

// The transport's error quotes a response that is not HTTP.
func TestFetch_TransportErrorsContainNoSecret(t *testing.T) {
	for _, answer := range []string{"%s", "HTTP/1.1 %s\r\n\r\n", "HTTP/1.1 400 Bad\r\n%s\r\n\r\n", "HTTP/1.1 400 Bad\r\nTransfer-Encoding: %s\r\n\r\n", "HTTP/1.1 400 Bad\r\nContent-Length: %s\r\n\r\n"} {
		p := tlsTarget(hijackWith(func(c net.Conn) { fmt.Fprintf(c, answer, "s%:é canary") }))(t)
		e := mustFailFetch(t, p.newClient(t, AuthBasic))
		if out := logtest.RenderAllFormats(e); strings.Contains(out, "canary") || strings.Contains(out, "s%:") {
			t.Errorf("%q: %v", answer, out)
		}
		if e.Reach != Unanswered {
			t.Errorf("%q: %v", answer, e.Reach)
		}
	}
}

func TestFetch_MalformedProxyResponseLeaksNoPassword(t *testing.T) {
	for _, answer := range []string{"proxy-canary-password", "HTTP/1.1 proxy-canary-password\r\n\r\n", "HTTP/1.1 407 proxy-canary-password\r\n\r\n", "HTTP/1.1 407 No\r\nproxy canary password\r\n\r\n"} {
		p := viaProxy(connectProxy(t, func(c net.Conn, _ string) { io.WriteString(c, answer); c.Close() }), tlsTarget(silentHandler)(t))
		e := mustFailFetch(t, p.newClient(t, AuthBasic))
		if e.Reach != Unreachable || strings.Contains(logtest.RenderAllFormats(e), "canary") {
			t.Errorf("%q: %v, %v", answer, e.Reach, e)
		}
	}
}

// The proxy's password is a secret of the request too.
func TestFetch_EchoedProxyPasswordIsScrubbed(t *testing.T) {
	p := tlsTarget(respondWith(401, "text/plain", "you came with proxy-canary-password"))(t)
	p.transport.TLSClientConfig.ServerName = "example.com"
	p = viaProxy(connectProxy(t, tunnelToTarget), p)
	e := mustFailFetch(t, p.newClient(t, AuthBasic))
	if e.Status != 401 || strings.Contains(logtest.RenderAllFormats(e), "proxy-canary") || e.Words.Body == "" {
		t.Errorf("%v, body %q", e, e.Words.Body)
	}
}
