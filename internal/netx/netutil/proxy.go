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

// ErrProxy says that a proxy cannot be read. It does not repeat the text, which
// may hold a password.
var ErrProxy = errors.New("cannot be read; expected host:port or http://user:password@host:port")

// proxyVariables name the proxy of a scheme, the first that is not empty. HTTP_PROXY is
// none of them: libcurl leaves it out, since a web server's caller can set it.
var proxyVariables = map[string][]string{
	"http":  {"http_proxy", "all_proxy", "ALL_PROXY"},
	"https": {"https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"},
}

// ProxyFor returns the proxy that leads to a URL, or nil, as libcurl finds it: configured,
// which is Orthanc's HttpProxy, or the environment's where that is empty, unless no_proxy
// exempts the host. This machine's own addresses are always exempt.
func ProxyFor(u *url.URL, configured string) (*url.URL, error) {
	r := currentRoute(u, configured, os.Getenv)
	return r.proxy, r.err
}

func currentRoute(u *url.URL, configured string, getenv func(string) string) proxyRoute {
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

// noProxyExempts reports whether a no_proxy lists a host: by its name, a domain above it, its
// address or a network. libcurl knows no ports and no stars beside other entries; other
// programs do, for which the list may have been written.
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

// proxyPorts are libcurl's for proxies that name none.
var proxyPorts = map[string]string{"http": "1080", "https": "443", "socks5": "1080", "socks5h": "1080"}

// ParseProxy reads a proxy as libcurl does, which Orthanc gives it to. What
// passwords contain is no URL, so net/url does not read it: the host begins after
// the last @, the password after the first colon, and of a percent sign only what
// stands before two hexadecimal digits is decoded.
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
		u.User = url.UserPassword(decodePercent(user), decodePercent(password))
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

func decodePercent(s string) string {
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
