package netutil

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"
)

// ProxyAmbiguity describes a host for which the proxy environment variables can be read in two
// ways. Requests follow libcurl's rules, as ProxyFor does. The route by Go's rules is never used; it
// shows what the administrator may have meant.
type ProxyAmbiguity struct {
	byCurl proxyRoute
	byGo   proxyRoute
	target *url.URL
}

// proxyRoute is the route to one URL according to one of the two rules.
type proxyRoute struct {
	proxy    *url.URL // It is nil for a direct connection, and if err is set.
	variable string   // The variable that names a proxy, even if no_proxy exempts the host.
	exempt   bool     // Whether no_proxy exempts the host.
	err      error    // Why the variable cannot be read.
}

// FindProxyAmbiguity returns the ambiguity for a URL, or nil if libcurl's and Go's rules select the
// same route. It also returns nil if configured, which is Orthanc's HttpProxy, is set, because that
// overrides the variables.
func FindProxyAmbiguity(target *url.URL, configured string, getenv func(string) string) *ProxyAmbiguity {
	if configured != "" || IsLoopback(target.Hostname()) {
		return nil
	}
	byCurl := curlRoute(target, "", getenv)
	if byCurl.err != nil && !strings.EqualFold(byCurl.variable, "all_proxy") {
		// The proxy variable is invalid, which its own error says. ALL_PROXY is exempt, because it
		// may have a scheme that only other programs know.
		return nil
	}
	byGo := goRoute(target, getenv)
	if byGo.err != nil || byCurl.err == nil && byCurl.firstHop(target) == byGo.firstHop(target) {
		return nil
	}
	return &ProxyAmbiguity{byCurl: byCurl, byGo: byGo, target: target}
}

// String names the variable, both routes, and the setting that ends the ambiguity. It shows
// no credentials.
func (a *ProxyAmbiguity) String() string {
	variable, fix := a.variableAndFix()
	return fmt.Sprintf("%s is ambiguous for %s: requests use %s, but some programs would use %s; %s",
		variable, a.target.Hostname(), a.byCurl, a.byGo, fix)
}

func (a *ProxyAmbiguity) variableAndFix() (variable, fix string) {
	const orSetting = ", or set Orthanc's HttpProxy"
	byCurl, byGo, host := a.byCurl, a.byGo, a.target.Hostname()
	switch {
	case byCurl.variable != byGo.variable:
		return cmp.Or(byCurl.variable, byGo.variable), fmt.Sprintf(
			"to connect directly, add %s to no_proxy; to use a proxy, set %s_proxy in lower case"+orSetting, host, a.target.Scheme)
	case byCurl.exempt != byGo.exempt:
		return "no_proxy", "to connect directly, list exactly " + host + " in no_proxy, separated by commas; to use the proxy, remove the entry that matches this host"
	case byGo.proxy == nil:
		return byCurl.variable, "percent-encode the user and the password in " + byCurl.variable + orSetting
	}
	return byCurl.variable, "add the proxy's port to " + byCurl.variable + orSetting
}

// String describes the route without its credentials.
func (r proxyRoute) String() string {
	switch {
	case r.err != nil:
		return "a proxy with an invalid address"
	case r.proxy == nil:
		return "a direct connection"
	}
	return "the proxy " + r.proxy.Host + " from " + r.variable
}

// firstHop returns the address to which the route makes its TCP connection.
func (r proxyRoute) firstHop(target *url.URL) string {
	if r.proxy != nil {
		return strings.ToLower(r.proxy.Host)
	}
	return strings.ToLower(net.JoinHostPort(target.Hostname(), portOrDefault(target)))
}

// goProxyPorts are the default ports of proxies in net/http.
var goProxyPorts = map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}

// goRoute applies the rules of net/http. If a Go program could not connect with these variables, the
// route has an error.
func goRoute(target *url.URL, getenv func(string) string) proxyRoute {
	variable, text := firstSetVariable(getenv, target.Scheme+"_proxy", strings.ToUpper(target.Scheme)+"_PROXY")
	if text == "" {
		return proxyRoute{}
	}
	if target.Scheme == "http" && getenv("REQUEST_METHOD") != "" {
		return proxyRoute{err: ErrProxy} // Under CGI, a caller can set HTTP_PROXY.
	}
	if _, list := firstSetVariable(getenv, "no_proxy", "NO_PROXY"); goNoProxyExempts(list, target) {
		return proxyRoute{variable: variable, exempt: true}
	}
	proxy, err := url.Parse(text)
	if err != nil || proxy.Scheme == "" || proxy.Host == "" {
		if proxy, err = url.Parse("http://" + text); err != nil {
			return proxyRoute{variable: variable} // Go ignores a variable that it cannot parse.
		}
	}
	// If the password contains "#" or "/", Go mistakes a part of the credentials for the host. Such
	// a route cannot work.
	if intended, err := ParseProxy(text); err != nil || intended.Hostname() != proxy.Hostname() {
		return proxyRoute{err: ErrProxy}
	}
	proxy.Host = net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), goProxyPorts[proxy.Scheme]))
	return proxyRoute{proxy: proxy, variable: variable}
}

// goNoProxyExempts reports whether a no_proxy list matches a URL's host by Go's rules. Unlike in
// noProxyExempts, only commas separate entries, and ".example.com" does not match example.com
// itself.
func goNoProxyExempts(list string, target *url.URL) bool {
	rules := httpproxy.Config{HTTPProxy: "any", HTTPSProxy: "any", NoProxy: list}
	proxy, _ := rules.ProxyFunc()(target) // It fails only under CGI.
	return proxy == nil
}
