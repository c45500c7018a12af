package proxy

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// forwardedHeaders are headers that archives evaluate, or that help to trace a request.
var forwardedHeaders = []string{
	"Accept", "Accept-Language", "Cache-Control", "Content-Type", "Idempotency-Key", "If-None-Match", "Ocp-Apim-Subscription-Key", "Origin", "Prefer",
	"Range", "Traceparent", "User-Agent", "X-Api-Key", "X-Csrf-Token", "X-Goog-User-Project", "X-Ms-Client-Request-Id", "X-Study-Group", "X-Request-Id", "X-Requested-With", "X-Correlation-Id",
}

// strippedHeaders identify a caller to Orthanc, its plugins or reverse proxies.
var strippedHeaders = []string{
	"Token", "Auth-Token", "User-Token-Key", "Api-Key", "X-Hospital-Ticket", // the last two by configuration
	"Remote-User", "Remote-Groups", "Remote-Name", "X-Remote-User", "REMOTE_USER", "X_remote_user", "X-Forwarded-User", "X-Authenticated-User", "X-User",
	"X-Webauth-User", "X-Auth-Request-Email", "X-Auth-Request-Access-Token", "X-Authentik-Username", "X-Authentik-Groups", "X-Userinfo", "X-Vouch-Idp-Claims-Name",
	"X-Ms-Client-Principal-Name", "X-Ms-Token-Aad-Id-Token", "X-Amzn-Oidc-Data", "X-Goog-Iap-Jwt-Assertion", "Cf-Access-Jwt-Assertion", "X-Consumer-Custom-Id",
	"Iv-Creds", "X-Upn", "Client-Cert", "X-Ssl-Client-S-Dn", "X-Arr-Clientcert", "X-Real-Ip", "True-Client-Ip", "Cf-Connecting-Ip", "Referer", "From", "Cookie2",
}

func TestIdentity_HeadersAndQueryTokensAreStripped(t *testing.T) {
	var got *http.Request
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req }, func(c *Config, _ *TransportConfig) {
		c.TokenNames, c.Realm = []string{"x-hospital-ticket", "token", "api-key"}, "sidecar"
	})
	r.setHeaders(map[string]string{"X-Remote-User": "orthanc", "Api-Key": "of the archive"})
	req := r.newRequest(http.MethodGet, "/pacs/studies?a=%zz&token=canary&Token=canary&tok%65n=canary&&tokens=1&PatientName=x", nil)
	for _, name := range append(forwardedHeaders, strippedHeaders...) {
		req.Header[name] = []string{"canary"}
	}
	r.do(req)
	for _, name := range forwardedHeaders {
		wantEqual(t, name, got.Header.Get(name), "canary")
	}
	wantEqual(t, "configured", got.Header.Get("X-Remote-User")+", "+got.Header.Get("Api-Key"), "orthanc, of the archive")
	wantEqual(t, "query", got.URL.RawQuery, "a=%zz&&tokens=1&PatientName=x")
	for _, name := range strippedHeaders {
		if strings.Contains(strings.Join(got.Header.Values(name), ""), "canary") {
			t.Errorf("%s reached the archive", name)
		}
	}
}

// Orthanc's own client sends the headers in a job's HttpHeaders, which are meant for the archive.
// Requests on Orthanc's REST port come from users, and reach the handler without an http.Server.
func TestIdentity_HeadersOfOrthancsOwnClientAreForwarded(t *testing.T) {
	var got *http.Request
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req }, func(c *Config, _ *TransportConfig) {
		c.TokenNames = []string{"token"}
	})
	req := r.newRequest(http.MethodGet, "/pacs/studies?token=canary", nil)
	names := []string{"Api-Key", "Token", "Cookie", "X-Remote-User"}
	for _, name := range names {
		req.Header.Set(name, "canary")
	}
	r.do(req)
	for _, name := range names {
		wantEqual(t, name, got.Header.Get(name), "canary")
	}
	wantEqual(t, "query", got.URL.RawQuery, "token=canary")
	relayed := req.Clone(t.Context())
	relayed.URL.Host, relayed.RequestURI = "", ""
	r.proxy.ServeHTTP(httptest.NewRecorder(), relayed)
	for _, name := range names {
		wantEqual(t, "relayed "+name, got.Header.Get(name), "")
	}
	wantEqual(t, "relayed query", got.URL.RawQuery, "")
}

// Orthanc's authorization plugin keeps its old names until Orthanc restarts.
func TestIdentity_OldAndNewTokenNamesAreStrippedAfterAReload(t *testing.T) {
	var got *http.Request
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req }, asSidecar("old"))
	r.proxy.AddTokenNames([]string{"new"})
	req := requestWith(r, "Old", "New")
	req.URL.RawQuery = "old=canary&new=canary&limit=1"
	r.do(req)
	wantEqual(t, "headers", got.Header.Get("Old")+got.Header.Get("New"), "")
	wantEqual(t, "query", got.URL.RawQuery, "limit=1")
}

var gatewayKeys = []string{"api-key", "CF-Access-Client-Id", "CF-Access-Client-Secret", "Remote-AET"}

func asSidecar(tokenNames ...string) fixtureOption {
	return func(c *Config, _ *TransportConfig) { c.Realm, c.TokenNames = "sidecar", tokenNames }
}

func requestWith(r *proxyFixture, headers ...string) *http.Request {
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	for _, name := range headers {
		req.Header.Set(name, "canary")
	}
	return req
}

func TestGatewayHeaders_PassThroughASidecar(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req.Header }, asSidecar())
	similar := []string{"Cf-Access-Jwt-Assertion", "Remote-User", "Remote-Aet-User"}
	r.do(requestWith(r, append(similar, gatewayKeys...)...))
	for _, name := range gatewayKeys {
		wantEqual(t, name, got.Get(name), "canary")
	}
	for _, name := range similar {
		wantEqual(t, name, got.Get(name), "")
	}
}

func TestGatewayHeaders_AreDroppedIfTheyAreUsersTokens(t *testing.T) {
	for _, token := range append([]string{"API_KEY"}, gatewayKeys...) {
		t.Run(token, func(t *testing.T) {
			var got http.Header
			r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req.Header }, asSidecar(token))
			r.do(requestWith(r, gatewayKeys...))
			for _, name := range gatewayKeys {
				isToken := strings.EqualFold(name, strings.ReplaceAll(token, "_", "-"))
				wantEqual(t, name+" is dropped", got.Get(name) == "", isToken)
			}
		})
	}
}

// Requests from Orthanc's REST port reach the handler without an http.Server.
func TestGatewayHeaders_AreDroppedOnOrthancsRESTPort(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req.Header })
	answer := httptest.NewRecorder()
	r.proxy.ServeHTTP(answer, requestWith(r, gatewayKeys...))
	wantEqual(t, "status", answer.Code, http.StatusOK)
	for _, name := range gatewayKeys {
		wantEqual(t, name, got.Get(name), "")
	}
}
