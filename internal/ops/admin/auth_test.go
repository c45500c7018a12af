package admin

import (
	"net/http"
	"strings"
	"testing"
)

func TestAdmin_TokenGuardsAllButLive(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) })
	wantEqual(t, "live", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/live", "").Code, 200)
	for name, c := range map[string]struct {
		status int
		header []string
	}{
		"none": {401, nil}, "wrong": {401, []string{"Authorization", "Bearer 0123456789abcdef0124"}},
		"basic": {401, []string{"Authorization", "Basic 0123456789abcdef0123"}},
		"twice": {401, []string{"Authorization", "Bearer 0123456789abcdef0123", "Authorization", "Bearer x"}},
		"right": {200, []string{"Authorization", "bearer 0123456789abcdef0123"}},
	} {
		w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "", c.header...)
		wantEqual(t, name, w.Code, c.status)
	}
}

// requestLoginLink returns the path of a new login link.
func requestLoginLink(t *testing.T, h http.Handler) string {
	t.Helper()
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/ui/link", "", "Authorization", "Bearer "+adminToken)
	wantEqual(t, "link", w.Code, 200)
	link, _ := dataOf(t, w)["link"].(string)
	return "/dicomweb-oauth/ui/" + link
}

// logInWithLink opens a login link and returns the session cookie.
func logInWithLink(t *testing.T, h http.Handler, link string, header ...string) *http.Cookie {
	t.Helper()
	w := serveRequest(t, h, http.MethodGet, link, "", header...)
	wantEqual(t, "enter", w.Code, 303)
	cookies := w.Result().Cookies()
	if len(cookies) != 1 || !cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteLaxMode {
		t.Fatalf("cookies %v", cookies)
	}
	return cookies[0]
}

func TestAuthenticator_NewTokenEndsLinksAndSessions(t *testing.T) {
	o := newTestAuthenticator(t)
	h := newTestHandler(t, func(c *Config) { c.Auth = o })
	unused, cookie := requestLoginLink(t, h), logInWithLink(t, h, requestLoginLink(t, h))
	getServers := func() int {
		return serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/servers", "", "Cookie", cookie.String()).Code
	}
	if o.Load([]byte("short")) == nil {
		t.Error("an unusable token was taken")
	}
	wantEqual(t, "beside an unusable file", getServers(), 200)
	must(t, o.Load([]byte(adminToken)))
	wantEqual(t, "beside the same token", getServers(), 200)
	must(t, o.Load([]byte("another-token-than-that")))
	wantEqual(t, "after a new token", getServers(), 401)
	wantEqual(t, "an old link", serveRequest(t, h, http.MethodGet, unused, "").Code, 401)
}

func TestAuthenticator_TwoInstancesOnOneHostKeepSeparateSessions(t *testing.T) {
	a, b := newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) }), newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) })
	first, second := logInWithLink(t, a, requestLoginLink(t, a)), logInWithLink(t, b, requestLoginLink(t, b))
	if first.Name == second.Name {
		t.Fatal("a browser keeps one of two cookies that have the same name")
	}
	stale := *first
	stale.Value = "of-another-path"
	jar := strings.Join([]string{"theme=dark", stale.String(), first.String(), second.String()}, "; ")
	for name, h := range map[string]http.Handler{"first": a, "second": b} {
		wantEqual(t, name, serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/servers", "", "Cookie", jar).Code, 200)
	}
}

func TestAuthenticator_LogoutEndsTheSession(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) })
	cookie := logInWithLink(t, h, requestLoginLink(t, h))
	status := func(header ...string) any {
		return dataOf(t, serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "", header...))["session"]
	}
	wantEqual[any](t, "in a session", status("Cookie", cookie.String()), true)
	wantEqual[any](t, "with the token", status("Authorization", "Bearer "+adminToken), nil)
	wantEqual(t, "a link from a session", serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/ui/link", "", "Cookie", cookie.String()).Code, 401)
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/ui/leave", "", "Cookie", cookie.String())
	wantEqual(t, "leave", w.Code, 200)
	if gone := w.Header().Get("Set-Cookie"); !strings.HasPrefix(gone, cookie.Name+"=;") || !strings.Contains(gone, "Max-Age=0") {
		t.Errorf("the browser keeps its cookie: %s", gone)
	}
	wantEqual(t, "afterwards", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "", "Cookie", cookie.String()).Code, 401)
	wantEqual(t, "where the host lets in", serveRequest(t, newTestHandler(t, nil), http.MethodPost, "/dicomweb-oauth/ui/leave", "").Code, 404)
}

func TestAuthenticator_CookieIsSecureOverHTTPS(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) })
	for scheme, secure := range map[string]bool{"https": true, "HTTPS, http": true, "http": false, "http, https": false} {
		wantEqual(t, scheme, logInWithLink(t, h, requestLoginLink(t, h), "X-Forwarded-Proto", scheme).Secure, secure)
	}
	link := requestLoginLink(t, h)
	wantEqual(t, "a look at where the link leads", serveRequest(t, h, http.MethodHead, link, "").Code, 200)
	wantEqual(t, "plain HTTP", logInWithLink(t, h, link).Secure, false)
}
