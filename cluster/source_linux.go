package cluster

import (
	"strings"
	"syscall"
)

// From linux/in6.h and linux/ipv6.h (RFC 5014).
const (
	ipv6AddrPreferences = 72
	ipv6PreferPublic    = 2
)

// preferStableSource asks for a source address that lasts. Of IPv6 the kernel may
// prefer a temporary one (RFC 8981), which is another one every day.
func preferStableSource(network, _ string, c syscall.RawConn) error {
	if !strings.HasSuffix(network, "6") {
		return nil
	}
	return c.Control(func(fd uintptr) {
		// A kernel that does not know this has no temporary addresses either.
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IPV6, ipv6AddrPreferences, ipv6PreferPublic)
	})
}
