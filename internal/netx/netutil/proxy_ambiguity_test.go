package netutil

import (
	"net/url"
	"strings"
	"testing"

	"golang.org/x/net/http/httpproxy"
)

// fakeEnv reads NAME=value pairs, one a line.
func fakeEnv(lines string) func(string) string {
	values := map[string]string{}
	for line := range strings.SplitSeq(lines, "\n") {
		name, value, _ := strings.Cut(line, "=")
		values[name] = value
	}
	return func(name string) string { return values[name] }
}

func mustParse(t *testing.T, text string) *url.URL {
	t.Helper()
	u, err := url.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestFindProxyAmbiguity_NamesTheVariableAndTheFix(t *testing.T) {
	for _, c := range []struct{ url, env, variable, fix string }{
		{"http://pacs", "HTTP_PROXY=http://svc:canary@proxy:3128", "HTTP_PROXY", "set http_proxy"},
		{"https://pacs", "https_proxy=http://svc:canary@proxy", "https_proxy", "port to https_proxy"},
		{"https://pacs", "HTTPS_PROXY=proxy", "HTTPS_PROXY", "port to HTTPS_PROXY"},
		{"https://pacs", "ALL_PROXY=socks5://svc:canary@proxy:9", "ALL_PROXY", "add pacs to no_proxy"},
		{"https://pacs", "all_proxy=socks://svc:canary@proxy:9", "all_proxy", "set https_proxy"},
		{"http://pacs", "ALL_PROXY=other:1\nHTTP_PROXY=proxy:3128", "ALL_PROXY", "proxy:3128 from HTTP_PROXY"},
		{"https://pacs.lan", "https_proxy=proxy:3128\nno_proxy=.pacs.lan", "no_proxy", "list exactly pacs.lan"},
		{"https://pacs", "https_proxy=[svc]:canary@proxy:3128", "https_proxy", "percent-encode"},

		{"https://pacs", "", "", ""},
		{"https://pacs", "HTTP_PROXY=proxy:3128", "", ""},
		{"https://pacs", "HTTPS_PROXY=https://proxy", "", ""},
		{"http://pacs", "http_proxy=proxy:3128\nHTTP_PROXY=other:1\nALL_PROXY=other:2", "", ""},
		{"http://pacs", "HTTP_PROXY=proxy:3128\nno_proxy=pacs", "", ""},
		{"http://pacs", "HTTP_PROXY=proxy:3128\nREQUEST_METHOD=GET", "", ""},
		{"http://LOCALHOST", "HTTP_PROXY=proxy:3128", "", ""},
		{"https://pacs", "https_proxy=proxy:typo", "", ""},
		{"https://pacs", "https_proxy=http://svc:1234#canary@proxy:3128", "", ""},
	} {
		target, getenv := mustParse(t, c.url), fakeEnv(c.env)
		if a := FindProxyAmbiguity(target, "configured:1", getenv); a != nil {
			t.Errorf("%q with HttpProxy: %v", c.env, a)
		}
		switch a := FindProxyAmbiguity(target, "", getenv); {
		case (a == nil) != (c.variable == ""):
			t.Errorf("%s with %q: got %v, want an ambiguity of %q", c.url, c.env, a, c.variable)
		case a != nil && (!strings.HasPrefix(a.String(), c.variable+" ") || !strings.Contains(a.String(), c.fix) || strings.Contains(a.String(), "canary")):
			t.Errorf("%s with %q: %v", c.url, c.env, a)
		}
	}
}

// Package httpproxy has the rules that net/http uses.
func TestGoRoute_MatchesPackageHTTPProxy(t *testing.T) {
	proxies := []string{"proxy", "proxy:3128", "http://svc:pw@proxy/", "https://proxy", "socks5://proxy", "[fd00::9]", "[svc]:pw@proxy:1"}
	lists := []string{"", "a.lan", "a.lan:8443", "10.9.0.0/16", "[fd00::1]"}
	for _, text := range []string{"https://a.lan", "https://a.lan.", "https://b.a.lan:8443", "https://nota.lan", "https://10.9.0.1", "https://10.9.0.1:8443", "https://[fd00::1]"} {
		target := mustParse(t, text)
		for _, proxy := range proxies {
			for _, list := range lists {
				want, _ := (&httpproxy.Config{HTTPSProxy: proxy, NoProxy: list}).ProxyFunc()(target)
				got := goRoute(target, fakeEnv("HTTPS_PROXY="+proxy+"\nNO_PROXY="+list))
				if got.err != nil || (got.proxy == nil) != (want == nil) || want != nil && (got.proxy.Hostname() != want.Hostname() || got.proxy.Scheme != want.Scheme) {
					t.Errorf("%s with proxy %q and no_proxy %q: got %v, want %v", text, proxy, list, got, want)
				}
			}
		}
	}
}
