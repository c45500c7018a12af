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
		if strings.Contains(strings.Join(got.Header[name], ""), "canary") {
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

func TestCookies_OnlyTheArchivesOwnAreForwarded(t *testing.T) {
	var got []string
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		got = req.Header["Cookie"]
		w.Header().Set("Clear-Site-Data", `"cookies"`)
		w.Header()["Set-Cookie"] = []string{`route="a.1"; Path=/dicom-web; Domain=archive.example; Secure; SameSite=None; Max-Age=60`, "orthanc-oauth=x", "nonsense", "=y"}
	}, func(c *Config, _ *TransportConfig) { c.Realm = "sidecar" })
	r.setHeaders(map[string]string{"Cookie": "configured=1"})
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Set("X-Forwarded-Proto", "https")
	resp, _ := r.do(req)
	wantEqual(t, "a first request", strings.Join(got, "|"), "configured=1")
	wantEqual(t, "Clear-Site-Data", resp.Header.Get("Clear-Site-Data"), "")
	set := resp.Header["Set-Cookie"]
	wantEqual(t, "cookies", len(set), 2)
	name, rest, _ := strings.Cut(set[0], "route=")
	wantEqual(t, "attributes", rest, `"a.1"; Max-Age=60; Path=/; HttpOnly; SameSite=Lax; Secure`)
	if !strings.HasPrefix(name, "orthanc-oauth-archive-") || !strings.HasPrefix(set[1], name+"orthanc-oauth=x;") {
		t.Fatalf("not renamed: %q", set)
	}
	other := newCookieNamespace(&Upstream{Name: "other", URL: r.archiveURL()}).prefix
	req = r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header["Cookie"] = []string{"PORTAL=canary; " + name + `route="a.1"; route=canary`, other + "route=canary; " + name + "b=c=d"}
	resp, _ = r.do(req)
	wantEqual(t, "the next request", strings.Join(got, "|"), `configured=1; route="a.1"; b=c=d`)
	if strings.Contains(resp.Header.Get("Set-Cookie"), "Secure") {
		t.Error("a browser would drop a secure cookie that came by plain HTTP")
	}
}
