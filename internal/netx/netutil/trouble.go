package netutil

import (
	"errors"
	"net"
	"strings"
)

// Trouble says why a name has led to no address, and what to do about it; nothing where err
// is about something else. Key is the setting that holds the name.
func Trouble(err error, setting string) (problem, fix string) {
	dns, isDNS := errors.AsType[*net.DNSError](err)
	switch {
	case !isDNS:
		return "", ""
	case IsUnknown(err):
		return "DNS has no address for " + dns.Name, "correct the host in " + setting + ", or this machine's DNS: " + lookupCommand(dns.Name)
	case dns.IsTimeout:
		return SlowDNS, "correct that list until this answers at once: " + lookupCommand(dns.Name)
	}
	return "DNS fails to look up " + dns.Name, "look at this machine's DNS servers: " + lookupCommand(dns.Name)
}

// SlowDNS says that time ran out in a lookup: resolvers wait 5 s for each server.
const SlowDNS = "DNS is slow here: a server in /etc/resolv.conf seems to be down"

// hostNameChars are those of names in DNS, and no shell reads them.
const hostNameChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."

// lookupCommand asks DNS for a name.
func lookupCommand(name string) string {
	if strings.Trim(name, hostNameChars) != "" || strings.HasPrefix(name, "-") {
		name = "HOST" // to be put in: people copy the command
	}
	if IsService(name) {
		return "dig srv " + name
	}
	return "getent hosts " + name
}

// IsUnknown reports whether DNS has answered that a name leads nowhere.
func IsUnknown(err error) bool {
	dns, isDNS := errors.AsType[*net.DNSError](err)
	return isDNS && dns.IsNotFound
}
