package netutil

import (
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
)

// SameOrigin reports whether two URLs have the same scheme, host and port. A token may be sent only
// within its server's origin.
func SameOrigin(a, b *url.URL) bool {
	return strings.EqualFold(a.Scheme, b.Scheme) && (a.Host == b.Host || SameHostPort(a, b))
}

// Origin returns the canonical form of a URL's origin. Two URLs have equal results if and only if
// SameOrigin is true for them.
func Origin(u *url.URL) string {
	return strings.ToLower(u.Scheme) + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), portOrDefault(u))
}

// SameHostPort reports whether two URLs have the same host and port. A missing port means the
// scheme's default port.
func SameHostPort(a, b *url.URL) bool {
	return strings.EqualFold(a.Hostname(), b.Hostname()) && portOrDefault(a) == portOrDefault(b)
}

func portOrDefault(u *url.URL) string {
	switch p := u.Port(); {
	case p != "":
		return p
	case strings.EqualFold(u.Scheme, "https"):
		return "443"
	}
	return "80"
}

// IsLoopback reports whether a host name or an IP address refers to this machine, so that traffic
// to it needs no TLS. Subdomains of localhost do not count, because Go resolves them through the
// network's DNS server.
func IsLoopback(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Unmap().IsLoopback()
	}
	return strings.EqualFold(strings.TrimSuffix(host, "."), "localhost")
}

// cloudLoginHost matches the hosts of the identity providers of Microsoft, Google and AWS.
var cloudLoginHost = regexp.MustCompile(`(?i)(^|\.)(` +
	`microsoftonline\.(com|us|cn)|(login|sts)\.windows\.net|(b2c|ciam)login\.com|` +
	`googleapis\.com|accounts\.google\.com|` +
	`amazoncognito\.com|(cognito-idp|sts)(\.[a-z0-9-]+)?\.amazonaws\.com)\.?$`)

// IsCloudLogin reports whether a host name belongs to a public cloud's identity provider. No private
// network or service mesh protects the way there, so no setting allows plain HTTP to it.
func IsCloudLogin(host string) bool { return cloudLoginHost.MatchString(host) }

// IsCertNamePattern reports whether s is a DNS name in the form that certificates use, optionally
// preceded by "*.". An IP address is not a valid pattern.
func IsCertNamePattern(s string) bool {
	name := strings.TrimPrefix(s, "*.")
	if len(name) > 253 {
		return false
	}
	if _, err := netip.ParseAddr(name); err == nil {
		return false
	}
	for label := range strings.SplitSeq(name, ".") {
		if !isDNSLabel(label) {
			return false
		}
	}
	return true
}

func isDNSLabel(s string) bool {
	if s == "" || len(s) > 63 || s[0] == '-' || s[len(s)-1] == '-' {
		return false
	}
	return !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
	})
}

// MatchCertName reports whether a DNS name from a certificate matches a pattern, ignoring case. A
// leading "*." in the pattern matches exactly one label, which may itself be "*". A "*" in the name
// is not a wildcard: a pattern for one host must not accept the holder of a wildcard certificate
// for the whole domain.
func MatchCertName(pattern, name string) bool {
	domain, wild := strings.CutPrefix(pattern, "*.")
	if !wild {
		return strings.EqualFold(pattern, name)
	}
	label, rest, ok := strings.Cut(name, ".")
	return ok && strings.EqualFold(domain, rest) && (label == "*" || isDNSLabel(label))
}

// IsSRVName reports whether name has the form of a DNS SRV name (RFC 2782), such as
// _gossip._tcp.example.com. SRV records list both hosts and ports.
func IsSRVName(name string) bool {
	service, rest, _ := strings.Cut(name, ".")
	proto, host, _ := strings.Cut(rest, ".")
	return len(service) > 1 && service[0] == '_' && len(proto) > 1 && proto[0] == '_' && host != ""
}

// RateLimitAddr returns the address by which a client at the given IP address and port is counted, or
// the zero Addr for another text. For IPv6 that is the /64 network, because a client can use any
// number of addresses in it.
func RateLimitAddr(remoteAddr string) netip.Addr {
	remote, _ := netip.ParseAddrPort(remoteAddr)
	addr := remote.Addr().Unmap().WithZone("")
	if addr.Is6() && !addr.IsLoopback() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}
