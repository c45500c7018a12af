package netutil

import (
	"net"
	"strings"
	"testing"
)

// People copy the command, and whoever chose the name has not written it.
func TestTrouble_NamesACommandThatRunsNothingElse(t *testing.T) {
	for name, want := range map[string]string{
		"archive.example.com": "getent hosts archive.example.com", "_dicom._tcp.example.com": "dig srv _dicom._tcp.example.com",
		"a$(reboot)b": "getent hosts HOST", "a;reboot": "getent hosts HOST", "-x": "getent hosts HOST",
	} {
		if _, do := Trouble(&net.DNSError{Name: name, IsNotFound: true}, "Url"); !strings.HasSuffix(do, ": "+want) {
			t.Errorf("%s: %s", name, do)
		}
	}
}
