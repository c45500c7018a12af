package cluster

import (
	"strings"
	"syscall"
)

// These values come from linux/in6.h and linux/ipv6.h (RFC 5014).
const (
	ipv6AddrPreferences = 72
	ipv6PreferPublic    = 2
)

// preferStableSource is a dialer control function that asks for a stable IPv6 source address. The
// kernel may otherwise prefer a temporary address (RFC 8981), which changes every day.
func preferStableSource(network, _ string, c syscall.RawConn) error {
	if !strings.HasSuffix(network, "6") {
		return nil
	}
	return c.Control(func(fd uintptr) {
		// A kernel without this option has no temporary addresses either.
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IPV6, ipv6AddrPreferences, ipv6PreferPublic)
	})
}
