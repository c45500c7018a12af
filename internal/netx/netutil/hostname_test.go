package netutil_test

import (
	"net/url"
	"strings"
	"testing"

	"orthanc-oauth/internal/netx/netutil"
)

func TestSameOrigin(t *testing.T) {
	cases := []struct {
		a, b string
		want bool
	}{
		{"https://pacs.example/dicom-web", "https://pacs.example/other?q=1", true},
		{"https://pacs.example", "HTTPS://PACS.example:443/", true},
		{"http://pacs.example", "http://pacs.example:80", true},
		{"http://[::1]:80/", "http://[::1]", true},
		{"https://pacs.example", "http://pacs.example", false},
		{"https://pacs.example", "http://pacs.example:443", false},
		{"https://pacs.example", "https://pacs.example:8443", false},
		{"https://pacs.example", "https://pacs.example.evil.example", false},
		{"https://pacs.example", "https://user@other.example", false},
	}
	for _, c := range cases {
		a, errA := url.Parse(c.a)
		b, errB := url.Parse(c.b)
		if errA != nil || errB != nil {
			t.Fatal(errA, errB)
		}
		if netutil.SameOrigin(a, b) != c.want || netutil.SameOrigin(b, a) != c.want {
			t.Errorf("%s and %s: want %v", c.a, c.b, c.want)
		}
		if same := netutil.Origin(a) == netutil.Origin(b); same != c.want {
			t.Errorf("origins %s and %s: want %v", netutil.Origin(a), netutil.Origin(b), c.want)
		}
	}
}

func TestIsLoopback(t *testing.T) {
	for host, want := range map[string]bool{
		"localhost": true, "LOCALHOST.": true, "127.0.0.1": true, "127.8.8.8": true, "::1": true, "::ffff:127.0.0.1": true,
		"": false, "localhost.example": false, "idp.localhost": false, "0.0.0.0": false, "::": false, "10.0.0.1": false, "127.0.0.1.example": false,
	} {
		if got := netutil.IsLoopback(host); got != want {
			t.Errorf("%q: %v, want %v", host, got, want)
		}
	}
}

func TestMatchCertName(t *testing.T) {
	cases := []struct {
		pattern, name string
		want          bool
	}{
		{"oauth.pacs.example", "oauth.pacs.example", true},
		{"oauth.pacs.example", "OAuth.PACS.example", true},
		{"oauth.pacs.example", "oauth.pacs.example.evil.example", false},
		{"oauth.pacs.example", "*.pacs.example", false},
		{"oauth.pacs.example", "", false},
		{"*.pacs.example", "one.pacs.example", true},
		{"*.pacs.example", "*.PACS.example", true},
		{"*.pacs.example", "a.one.pacs.example", false},
		{"*.pacs.example", "pacs.example", false},
		{"*.pacs.example", ".pacs.example", false},
		{"*.pacs.example", "one.evil.example", false},
		{"*.pacs.example", "on e.pacs.example", false},
	}
	for _, c := range cases {
		if got := netutil.MatchCertName(c.pattern, c.name); got != c.want {
			t.Errorf("%q and %q: %v, want %v", c.pattern, c.name, got, c.want)
		}
	}
}

func TestIsCertNamePattern(t *testing.T) {
	for s, want := range map[string]bool{
		"oauth.pacs.example": true, "*.pacs.example": true, "localhost": true, "xn--bcher-kva.example": true, "a_b.example": true,
		"": false, "*": false, "*.": false, "*pacs.example": false, "a.*.example": false, "a..example": false, "a.example.": false,
		"10.0.0.1": false, "::1": false, "https://a.example": false, "a.example:443": false, "-a.example": false, "bücher.example": false,
		strings.Repeat("a", 64) + ".example": false, strings.Repeat("a.", 126) + "a": true, strings.Repeat("a.", 126) + "aa": false,
	} {
		if got := netutil.IsCertNamePattern(s); got != want {
			t.Errorf("%q: %v, want %v", s, got, want)
		}
	}
}

func TestIsSRVName(t *testing.T) {
	for name, want := range map[string]bool{
		"_gossip._tcp.fleet.example": true, "_gossip-tcp._tcp.fleet": true,
		"orthanc_1": false, "_orthanc.example": false, "_gossip._tcp": false, "_gossip._tcp.": false, "_._tcp.fleet": false, "gossip._tcp.fleet": false, "": false,
	} {
		if netutil.IsSRVName(name) != want {
			t.Errorf("%q: %v", name, !want)
		}
	}
}

func TestRateLimitAddr_GroupsIPv6ByNetwork(t *testing.T) {
	for _, c := range [][2]string{
		{"[2001:db8::1]:1", "2001:db8::"},
		{"[2001:db8::ffff:1]:2", "2001:db8::"},
		{"[::ffff:192.0.2.1]:1", "192.0.2.1"},
		{"192.0.2.1:1", "192.0.2.1"},
		{"[fe80::1%lo]:1", "fe80::"},
		{"[::1]:1", "::1"},
		{"@", "invalid IP"},
	} {
		got := netutil.RateLimitAddr(c[0])
		if got.String() != c[1] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[1])
		}
	}
}
