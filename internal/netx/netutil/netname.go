// Package netutil compares the names by which hosts are called: the origins of
// URLs and what stays on this machine. It finds the proxy that leads to a host, whose
// name is no URL: it has a user and a password. A ProxySelector falls back to another route if
// the proxy variables are ambiguous. A Book looks names up, and Trouble says why one leads
// nowhere.
//
// It imports only the standard library, so that every package may use it.
//
// It also tells kinds of network errors apart: where TLS failed, where
// time ran out, where no connection came about. The standard library has a dozen
// types for the first, some of them unexported.
//
// It imports only the standard library, so that every package may use it.
package netutil

import (
	"net"
	"net/netip"
	"net/url"
	"strings"
)

// SameOrigin reports whether two URLs have one scheme, host and port, which is
// as far as a token may go.
func SameOrigin(a, b *url.URL) bool { return strings.EqualFold(a.Scheme, b.Scheme) && SameHost(a, b) }

// Origin names the origin of a URL in one way: two URLs have the same if and only
// if they are of the SameOrigin.
func Origin(u *url.URL) string {
	return strings.ToLower(u.Scheme) + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), portOrDefault(u))
}

// SameHost reports whether two URLs have one host and port, where the port that
// is not written is the scheme's.
func SameHost(a, b *url.URL) bool {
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

// IsLoopback reports whether a host name or an IP address stays on this machine,
// so that what is sent there needs no TLS. Names below localhost do not count:
// Go asks the network's resolver for them.
func IsLoopback(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Unmap().IsLoopback()
	}
	return strings.EqualFold(strings.TrimSuffix(host, "."), "localhost")
}

// IsPattern reports whether s is a DNS name as certificates spell it, or one with
// "*." in front. An address is none.
func IsPattern(s string) bool {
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

// Match reports whether a name that a certificate carries is the one of a
// pattern, whatever the case. "*." in front of the pattern stands for one label,
// which may be a star itself; that of a name stands for nothing, since whoever
// has a certificate for all names of a domain is not meant by one of them.
func Match(pattern, name string) bool {
	domain, wild := strings.CutPrefix(pattern, "*.")
	if !wild {
		return strings.EqualFold(pattern, name)
	}
	label, rest, ok := strings.Cut(name, ".")
	return ok && strings.EqualFold(domain, rest) && (label == "*" || isDNSLabel(label))
}

// IsService reports whether a name is that of a service, as DNS SRV records have it
// (RFC 2782): _gossip._tcp.example.com. They name hosts and ports.
func IsService(name string) bool {
	service, rest, _ := strings.Cut(name, ".")
	proto, host, _ := strings.Cut(rest, ".")
	return len(service) > 1 && service[0] == '_' && len(proto) > 1 && proto[0] == '_' && host != ""
}
