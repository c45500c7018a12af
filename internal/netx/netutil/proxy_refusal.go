package netutil

import (
	"net/http"
	"net/url"
	"strings"
)

// MayProxyRespond reports whether the response to a request for target may be the proxy's own. That is so
// if the request needs no tunnel. The proxy may be nil.
func MayProxyRespond(proxy, target *url.URL) bool {
	return proxy != nil && target.Scheme == "http" && !strings.HasPrefix(proxy.Scheme, "socks")
}

// AdviseBypass says how to reach target without the proxy.
func AdviseBypass(proxy, target *url.URL) string {
	return "if " + target.Hostname() + " does not need the proxy " + proxy.Host + ", add it to the environment variable no_proxy"
}

// ProxyRefusalHint explains why an HTTP proxy responded to CONNECT with a status other than 200, and
// what to do. remoteName is what the texts call the host behind the proxy, such as "archive", and
// urlSetting is the setting that holds its URL.
func ProxyRefusalHint(status int, auth ProxyAuth, remoteName, urlSetting string) (cause, advice string) {
	const bypass = "; if the proxy is not needed for this host, add the host to no_proxy"
	switch {
	case status == http.StatusProxyAuthRequired:
		return auth.Hint()
	case status >= http.StatusInternalServerError: // If the host is down or unknown, Squid responds with 503 and Tinyproxy with 500.
		return "the HTTP proxy cannot connect to the " + remoteName,
			"check the host and port in " + urlSetting + ", that the " + remoteName + " is running, and the proxy's log" + bypass
	}
	return "the HTTP proxy does not allow connections to the " + remoteName, "allow the host and its port at the proxy" + bypass
}
