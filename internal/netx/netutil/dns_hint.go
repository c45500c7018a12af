package netutil

import (
	"errors"
	"net"
	"strings"

	"orthanc-oauth/internal/util/oscmd"
)

// DNSHint explains why a DNS lookup failed and how to fix it. Both results are empty if err is not
// a DNS error. setting names the setting that holds the host name.
func DNSHint(err error, setting string) (problem, fix string) {
	dns, isDNS := errors.AsType[*net.DNSError](err)
	switch {
	case !isDNS:
		return "", ""
	case IsHostNotFound(err):
		return "DNS has no address for " + dns.Name, "correct the host in " + setting + ", or check this machine's DNS with: " + lookupCommand(dns.Name)
	case dns.IsTimeout:
		return SlowDNS, "remove or replace the DNS server that is down, then check that this command responds immediately: " + lookupCommand(dns.Name)
	}
	return "the DNS lookup failed for " + dns.Name, "check this machine's DNS servers with: " + lookupCommand(dns.Name)
}

// SlowDNS is the message for a lookup that timed out. The likely cause is a DNS server that is
// down, because resolvers wait 5 s for each server.
const (
	SlowDNS       = SlowDNSCause + ": " + SlowDNSDetail
	SlowDNSCause  = "DNS lookups are slow"
	SlowDNSDetail = "one of this machine's DNS servers seems to be down"
)

// hostNameChars are the characters of DNS names. None of them is special to a shell.
const hostNameChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."

// lookupCommand returns a shell command that looks up name.
func lookupCommand(name string) string {
	if strings.Trim(name, hostNameChars) != "" || strings.HasPrefix(name, "-") {
		name = "HOST" // the name is not safe in a shell, into which people will paste the command
	}
	if IsSRVName(name) {
		return oscmd.LookUpSRV(name)
	}
	return oscmd.LookUpHost(name)
}

// IsHostNotFound reports whether DNS has responded that the name does not exist or has no address.
func IsHostNotFound(err error) bool {
	dns, isDNS := errors.AsType[*net.DNSError](err)
	return isDNS && (dns.IsNotFound || isNameWithoutAddress(dns))
}
