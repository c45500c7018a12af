package admin

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSessions_ALinkOpensOneWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		if _, ok := s.open(""); ok || s.has("") {
			t.Fatal("somebody came in without a link")
		}
		late, code := s.newLink(), s.newLink()
		session, ok := s.open(code)
		if !ok || !s.has(session) {
			t.Fatal("not let in")
		}
		if _, again := s.open(code); again {
			t.Error("a link worked twice")
		}
		if s.has(late) {
			t.Error("a link is as good as a session")
		}
		time.Sleep(linkLife)
		if _, ok := s.open(late); ok {
			t.Error("a link worked after its minute")
		}
		time.Sleep(sessionLife)
		if s.has(session) {
			t.Error("a session never ends")
		}
	})
}

func TestSessions_AreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		first, _ := s.open(s.newLink())
		last := ""
		for range maxSessions {
			time.Sleep(time.Second)
			last, _ = s.open(s.newLink())
		}
		if len(s.live) != maxSessions || s.has(first) || !s.has(last) {
			t.Errorf("%d sessions; the first is %v, the last %v", len(s.live), s.has(first), s.has(last))
		}
	})
}

// asked returns the way in that a link is.
func asked(t *testing.T, h http.Handler) string {
	t.Helper()
	w := ask(t, h, http.MethodPost, "/dicomweb-oauth/ui/link", "", "Authorization", "Bearer "+adminToken)
	want(t, "link", w.Code, 200)
	link, _ := dataOf(t, w)["link"].(string)
	return "/dicomweb-oauth/ui/" + link
}

// entered returns the cookie of a browser that opens a link.
func entered(t *testing.T, h http.Handler, link string, header ...string) *http.Cookie {
	t.Helper()
	w := ask(t, h, http.MethodGet, link, "", header...)
	want(t, "enter", w.Code, 303)
	cookies := w.Result().Cookies()
	if len(cookies) != 1 || !cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteLaxMode {
		t.Fatalf("cookies %v", cookies)
	}
	return cookies[0]
}

func TestOperators_LinksAndSessionsBelongToTheirToken(t *testing.T) {
	o := operators(t)
	h := testAdmin(t, func(c *Config) { c.Operators = o })
	unused, in := asked(t, h), entered(t, h, asked(t, h))
	look := func() int {
		return ask(t, h, http.MethodGet, "/dicomweb-oauth/servers", "", "Cookie", in.String()).Code
	}
	if o.Load([]byte("short")) == nil {
		t.Error("an unusable token was taken")
	}
	want(t, "beside an unusable file", look(), 200)
	must(t, o.Load([]byte(adminToken)))
	want(t, "beside the same token", look(), 200)
	must(t, o.Load([]byte("another-token-than-that")))
	want(t, "after a new token", look(), 401)
	want(t, "an old link", ask(t, h, http.MethodGet, unused, "").Code, 401)
}

func TestOperators_OfTwoInstancesOnOneHostBothCount(t *testing.T) {
	a, b := testAdmin(t, func(c *Config) { c.Operators = operators(t) }), testAdmin(t, func(c *Config) { c.Operators = operators(t) })
	first, second := entered(t, a, asked(t, a)), entered(t, b, asked(t, b))
	if first.Name == second.Name {
		t.Fatal("a browser keeps one of two cookies that have the same name")
	}
	stale := *first
	stale.Value = "of-another-path"
	jar := strings.Join([]string{"theme=dark", stale.String(), first.String(), second.String()}, "; ")
	for name, h := range map[string]http.Handler{"first": a, "second": b} {
		want(t, name, ask(t, h, http.MethodGet, "/dicomweb-oauth/servers", "", "Cookie", jar).Code, 200)
	}
}

func TestOperators_ABrowserLogsOut(t *testing.T) {
	h := testAdmin(t, func(c *Config) { c.Operators = operators(t) })
	in := entered(t, h, asked(t, h))
	status := func(header ...string) any {
		return dataOf(t, ask(t, h, http.MethodGet, "/dicomweb-oauth/status", "", header...))["session"]
	}
	want[any](t, "in a session", status("Cookie", in.String()), true)
	want[any](t, "with the token", status("Authorization", "Bearer "+adminToken), nil)
	want(t, "a link from a session", ask(t, h, http.MethodPost, "/dicomweb-oauth/ui/link", "", "Cookie", in.String()).Code, 401)
	w := ask(t, h, http.MethodPost, "/dicomweb-oauth/ui/leave", "", "Cookie", in.String())
	want(t, "leave", w.Code, 200)
	if gone := w.Header().Get("Set-Cookie"); !strings.HasPrefix(gone, in.Name+"=;") || !strings.Contains(gone, "Max-Age=0") {
		t.Errorf("the browser keeps its cookie: %s", gone)
	}
	want(t, "afterwards", ask(t, h, http.MethodGet, "/dicomweb-oauth/status", "", "Cookie", in.String()).Code, 401)
	want(t, "where the host lets in", ask(t, testAdmin(t, nil), http.MethodPost, "/dicomweb-oauth/ui/leave", "").Code, 404)
}

func TestOperators_CookiesAreSecureWhereTheBrowserHasComeByHTTPS(t *testing.T) {
	h := testAdmin(t, func(c *Config) { c.Operators = operators(t) })
	for scheme, secure := range map[string]bool{"https": true, "HTTPS, http": true, "http": false, "http, https": false} {
		want(t, scheme, entered(t, h, asked(t, h), "X-Forwarded-Proto", scheme).Secure, secure)
	}
	link := asked(t, h)
	want(t, "a look at where the link leads", ask(t, h, http.MethodHead, link, "").Code, 200)
	want(t, "plain HTTP", entered(t, h, link).Secure, false)
}
