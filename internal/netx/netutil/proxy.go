package netutil

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"
)

// ErrProxy means that a proxy address cannot be parsed. The message omits the address, which may
// contain a password.
var ErrProxy = errors.New("is not a valid proxy address; expected host:port or http://user:password@host:port")

// proxyVariables lists the environment variables that name the proxy for each scheme. The first
// non-empty variable wins. As in libcurl, HTTP_PROXY is left out, because under CGI a web server's
// client can set it.
var proxyVariables = map[string][]string{
	"http":  {"http_proxy", "all_proxy", "ALL_PROXY"},
	"https": {"https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"},
}

// HasProxyVariable reports whether the environment names a proxy, by the rules of ProxyFor or by
// those of Go. If it does not, no route is ambiguous, and only Orthanc's HttpProxy can apply.
func HasProxyVariable() bool {
	_, value := firstSetVariable(os.Getenv, "http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY")
	return value != ""
}

// ProxyFor returns the proxy for a URL, or nil, by libcurl's rules. It uses configured, which is
// Orthanc's HttpProxy, or the environment if configured is empty. No proxy is used if no_proxy
// exempts the host. Loopback addresses are always exempt.
func ProxyFor(u *url.URL, configured string) (*url.URL, error) {
	r := curlRoute(u, configured, os.Getenv)
	return r.proxy, r.err
}

// ProxyIn is like ProxyFor with the given environment. It returns nil for an invalid address, which no request uses.
func ProxyIn(getenv func(string) string, u *url.URL, configured string) *url.URL {
	return curlRoute(u, configured, getenv).proxy
}

// curlRoute applies the rules of ProxyFor.
func curlRoute(u *url.URL, configured string, getenv func(string) string) proxyRoute {
	name, text := "HttpProxy", configured
	if text == "" {
		name, text = firstSetVariable(getenv, proxyVariables[u.Scheme]...)
	}
	if text == "" || IsLoopback(u.Hostname()) {
		return proxyRoute{}
	}
	if _, list := firstSetVariable(getenv, "no_proxy", "NO_PROXY"); noProxyExempts(list, u) {
		return proxyRoute{variable: name, exempt: true}
	}
	proxy, err := ParseProxy(text)
	if err != nil {
		return proxyRoute{variable: name, err: fmt.Errorf("%s %w", name, err)}
	}
	return proxyRoute{proxy: proxy, variable: name}
}

func firstSetVariable(getenv func(string) string, names ...string) (name, value string) {
	for _, name = range names {
		if value = getenv(name); value != "" {
			break
		}
	}
	return name, value
}

// noProxyExempts reports whether a no_proxy list matches a URL's host by name, parent domain,
// address or network. Unlike libcurl, it also accepts entries with a port, and a "*" that is not
// the whole list. The list may have been written for other programs, which support these forms.
func noProxyExempts(list string, u *url.URL) bool {
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	addr, notIP := netip.ParseAddr(host)
	for entry := range strings.FieldsFuncSeq(strings.ToLower(list), func(r rune) bool { return r == ',' || r == ' ' || r == '\t' }) {
		if name, at, err := net.SplitHostPort(entry); err == nil && at == portOrDefault(u) {
			entry = name
		}
		if entry == "*" {
			return true
		}
		if notIP != nil {
			domain := strings.Trim(strings.TrimPrefix(entry, "*"), ".")
			if domain != "" && strings.HasSuffix("."+host, "."+domain) {
				return true
			}
			continue
		}
		network, err := netip.ParsePrefix(entry)
		one, _ := netip.ParseAddr(strings.Trim(entry, "[]"))
		if err == nil && network.Contains(addr.Unmap()) || one.Unmap() == addr.Unmap() {
			return true
		}
	}
	return false
}

// proxyPorts are libcurl's default ports for proxies.
var proxyPorts = map[string]string{"http": "1080", "https": "443", "socks5": "1080", "socks5h": "1080"}

// ParseProxy parses a proxy address as libcurl does, which is the library that Orthanc uses.
// net/url cannot be used, because passwords often contain characters that are invalid in a URL. The
// host begins after the last @, and the password after the first colon. A percent sign is decoded
// only if two hexadecimal digits follow it.
func ParseProxy(text string) (*url.URL, error) {
	scheme, rest, found := strings.Cut(text, ":/") // one slash is enough for libcurl
	if !found {
		scheme, rest = "http", text
	}
	scheme, rest = strings.ToLower(scheme), strings.TrimLeft(rest, "/")
	port, known := proxyPorts[scheme]
	u := &url.URL{Scheme: scheme}
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		user, password, _ := strings.Cut(rest[:at], ":")
		u.User = url.UserPassword(DecodePercent(user), DecodePercent(password))
		rest = rest[at+1:]
	}
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		rest = rest[:end]
	}
	host, given := rest, ""
	if colon := strings.LastIndexByte(rest, ':'); colon > strings.LastIndexByte(rest, ']') {
		host, given = rest[:colon], rest[colon+1:]
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	_, err := strconv.ParseUint(cmp.Or(given, port), 10, 16)
	if !known || host == "" || err != nil || strings.ContainsAny(host, " \t\r\n\\") {
		return nil, ErrProxy
	}
	u.Host = net.JoinHostPort(host, cmp.Or(given, port))
	return u, nil
}

// DecodePercent undoes one level of percent-encoding. It leaves a stray percent sign unchanged.
func DecodePercent(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '%' && i+2 < len(s) {
			if v, err := strconv.ParseUint(s[i+1:i+3], 16, 8); err == nil {
				b.WriteByte(byte(v))
				i += 2
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
