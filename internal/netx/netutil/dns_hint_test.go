package netutil

import (
	"net"
	"strings"
	"testing"
)

// People paste the suggested command into a shell, so a host name must not be able to inject
// another command.
func TestDNSHint_SuggestedCommandIsShellSafe(t *testing.T) {
	for name, want := range map[string]string{
		"archive.example.com": "getent hosts archive.example.com", "_dicom._tcp.example.com": "dig srv _dicom._tcp.example.com",
		"a$(reboot)b": "getent hosts HOST", "a;reboot": "getent hosts HOST", "-x": "getent hosts HOST",
	} {
		if _, fix := DNSHint(&net.DNSError{Name: name, IsNotFound: true}, "Url"); !strings.HasSuffix(fix, ": "+want) {
			t.Errorf("%s: %s", name, fix)
		}
	}
}
