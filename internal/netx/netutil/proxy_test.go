package netutil

import (
	"errors"
	"net/url"
	"runtime"
	"strings"
	"testing"
)

func TestParseProxy_AsLibcurl(t *testing.T) {
	for text, want := range map[string][4]string{ // scheme, user, password, host
		"proxy:3128":                               {"http", "", "", "proxy:3128"},
		"proxy":                                    {"http", "", "", "proxy:1080"},
		"https://proxy":                            {"https", "", "", "proxy:443"},
		"HTTP://user:word@proxy:3128/":             {"http", "user", "word", "proxy:3128"},
		`DOMAIN\svc:plain@127.0.0.1:3128`:          {"http", `DOMAIN\svc`, "plain", "127.0.0.1:3128"},
		"http://svc:100%@proxy:3128":               {"http", "svc", "100%", "proxy:3128"},
		"http://svc:a%zzb%@proxy:3128":             {"http", "svc", "a%zzb%", "proxy:3128"},
		"http://svc:p%40ss%25@proxy:3128":          {"http", "svc", "p@ss%", "proxy:3128"},
		"http://svc:p@ss:w:d@proxy:3128":           {"http", "svc", "p@ss:w:d", "proxy:3128"},
		"svc:a b+c&d=e@proxy:3128":                 {"http", "svc", "a b+c&d=e", "proxy:3128"},
		"user@[fd00::1]:3128":                      {"http", "user", "", "[fd00::1]:3128"},
		"socks5h://proxy":                          {"socks5h", "", "", "proxy:1080"},
		"http:/proxy:3128":                         {"http", "", "", "proxy:3128"},
		"http:///proxy:3128/path":                  {"http", "", "", "proxy:3128"},
		"http://svc:a#b/c?d@proxy:3128":            {"http", "svc", "a#b/c?d", "proxy:3128"},
		"svc:" + strings.Repeat("x", 60000) + "@p": {"http", "svc", strings.Repeat("x", 60000), "p:1080"},
	} {
		u, err := ParseProxy(text)
		if err != nil {
			t.Errorf("%.40q: %v", text, err)
			continue
		}
		password, _ := u.User.Password()
		if got := [4]string{u.Scheme, u.User.Username(), password, u.Host}; got != want {
			t.Errorf("%.40q: %.80q, want %.80q", text, got, want)
		}
	}
	for _, text := range []string{"", "http://", "proxy:port", "proxy:99999", "ftp://proxy", "user:canary@", "a b:3128"} {
		if u, err := ParseProxy(text); !errors.Is(err, ErrProxy) || strings.Contains(err.Error(), "canary") {
			t.Errorf("%q: %v, %v", text, u, err)
		}
	}
}

func TestProxyFor_AsLibcurl(t *testing.T) {
	const here, other = "proxy:3128", "http://other:1"
	for _, c := range []struct {
		url, env string // NAME=value, one per line
		direct   bool
	}{
		{"https://pacs", "https_proxy=" + here, false},
		{"https://pacs", "HTTPS_PROXY=" + here, false},
		{"https://pacs", "https_proxy=\nHTTPS_PROXY=" + here, false},
		{"https://pacs", "https_proxy=" + here + "\nHTTPS_PROXY=" + other, false},
		{"https://pacs", "http_proxy=" + other, true},
		{"http://pacs", "http_proxy=" + here, false},
		{"http://pacs", "HTTP_PROXY=" + other, true},
		{"http://pacs", "HTTP_PROXY=" + other + "\nALL_PROXY=" + here, false},
		{"https://pacs", "all_proxy=" + here + "\nALL_PROXY=" + other, false},
		{"https://pacs", "ALL_PROXY=" + other + "\nHTTPS_PROXY=" + here, false},
		{"https://localhost", "all_proxy=" + here, true},
		{"https://[::1]:8443", "all_proxy=" + here, true},

		{"https://a.lan", "NO_PROXY=lan", true},
		{"https://a.lan", "no_proxy=\nNO_PROXY=lan", true},
		{"https://a.lan", "no_proxy=x\nNO_PROXY=lan", false},
		{"https://a.lan", "no_proxy=.A.LAN.", true},
		{"https://a.lan.", "no_proxy=a.lan", true},
		{"https://nota.lan", "no_proxy=a.lan", false},
		{"https://a.lan", "no_proxy=x,, y z\ta.lan", true},
		{"https://a.lan", "no_proxy=,. ;a.lan", false},
		{"https://a.lan", "no_proxy=*", true},
		{"https://10.9.0.1", "no_proxy=10.9.0.0/16", true},
		{"https://10.9.0.1", "no_proxy=10.8.0.0/16,10.9,0.1,.0.1", false},
		{"https://10.9.0.1", "no_proxy=10.9.0.1", true},
		{"https://[fd00::1]", "no_proxy=fd00:0::1", true},
		{"https://[fd00::1]", "no_proxy=fd00::/8", true},

		// Other programs support these entries, but libcurl does not.
		{"https://a.lan", "no_proxy=x,*", true},
		{"https://a.lan", "no_proxy=*.lan", true},
		{"https://a.lan", "no_proxy=a.lan:443", true},
		{"https://a.lan:8443", "no_proxy=a.lan:443", false},
		{"https://[fd00::1]", "no_proxy=[fd00::1]", true},
		{"https://10.9.0.1:8443", "no_proxy=10.9.0.1:8443", true},
	} {
		env := map[string]string{} // The real environment of Windows ignores the case of names.
		for line := range strings.Lines(c.env) {
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
			env[name] = value
		}
		configured := ""
		if strings.HasPrefix(strings.ToLower(c.env), "no_proxy") {
			configured = here
		}
		u, err := url.Parse(c.url)
		if err != nil {
			t.Fatal(err)
		}
		route := curlRoute(u, configured, func(name string) string { return env[name] })
		proxy, err := route.proxy, route.err
		if err != nil || (proxy == nil) != c.direct || proxy != nil && proxy.Host != here {
			t.Errorf("%s with %q: %v, %v; direct is %v", c.url, c.env, proxy, err, c.direct)
		}
	}
}

// An invalid proxy address must cause an error, not a direct connection that bypasses the proxy.
func TestProxyFor_NamesTheVariableThatCannotBeRead(t *testing.T) {
	t.Setenv("no_proxy", "")
	t.Setenv("https_proxy", "")
	t.Setenv("HTTPS_PROXY", "http://svc:canary@")
	variable := "HTTPS_PROXY"
	if runtime.GOOS == "windows" {
		variable = "https_proxy" // Both spellings name one variable there.
	}
	u := &url.URL{Scheme: "https", Host: "pacs"}
	if proxy, err := ProxyFor(u, ""); !errors.Is(err, ErrProxy) || !strings.HasPrefix(err.Error(), variable+" ") || strings.Contains(err.Error(), "canary") {
		t.Errorf("%v, %v", proxy, err)
	}
	if proxy, err := ProxyFor(u, "ftp://x"); !errors.Is(err, ErrProxy) || !strings.HasPrefix(err.Error(), "HttpProxy ") {
		t.Errorf("%v, %v", proxy, err)
	}
}

func FuzzParseProxy(f *testing.F) {
	f.Add("http://a:b@c:1")
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := ParseProxy(text); err == nil && u.Host == "" {
			t.Errorf("%q has no host", text)
		}
	})
}

// A transport skips the choice of a route if HasProxyVariable is false. It must therefore know every
// variable that the rules of curl or of Go read.
func TestHasProxyVariable_KnowsEveryVariableThatSelectsAProxy(t *testing.T) {
	read := map[string]bool{}
	record := func(name string) string {
		read[name] = true
		return ""
	}
	for _, scheme := range []string{"http", "https"} {
		target := &url.URL{Scheme: scheme, Host: "pacs.invalid"}
		curlRoute(target, "", record)
		goRoute(target, record)
	}
	for name := range read {
		t.Setenv(name, "")
	}
	if len(read) == 0 || HasProxyVariable() {
		t.Fatalf("with %v empty, HasProxyVariable is %v", read, HasProxyVariable())
	}
	for name := range read {
		t.Setenv(name, "proxy.invalid:3128")
		if !HasProxyVariable() {
			t.Errorf("%s is not noticed", name)
		}
		t.Setenv(name, "")
	}
}
