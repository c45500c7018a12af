package cluster

import "testing"

func TestParsePeer(t *testing.T) {
	tests := []struct {
		in   string
		want peerEntry
		ok   bool
	}{
		{"10.0.0.1", peerEntry{host: "10.0.0.1", port: 7946}, true},
		{"10.0.0.1:8000", peerEntry{host: "10.0.0.1", port: 8000}, true},
		{" pacs.example.org ", peerEntry{host: "pacs.example.org", port: 7946}, true},
		{"pacs:9", peerEntry{host: "pacs", port: 9}, true},
		{"orthanc_1:9", peerEntry{host: "orthanc_1", port: 9}, true},
		{"_gossip._tcp.pacs.example", peerEntry{host: "_gossip._tcp.pacs.example", port: 7946}, true},
		{"_gossip._tcp.pacs.example:7946", peerEntry{}, false},
		{"::1", peerEntry{host: "::1", port: 7946}, true},
		{"[::1]", peerEntry{host: "::1", port: 7946}, true},
		{"[2001:db8::1]:8000", peerEntry{host: "2001:db8::1", port: 8000}, true},
		{"2001:db8::1", peerEntry{host: "2001:db8::1", port: 7946}, true},
		{"", peerEntry{}, false},
		{":7946", peerEntry{}, false},
		{"pacs:", peerEntry{}, false},
		{"pacs:0", peerEntry{}, false},
		{"pacs:65536", peerEntry{}, false},
		{"pacs:-1", peerEntry{}, false},
		{"pacs:http", peerEntry{}, false},
		{"[::1", peerEntry{}, false},
		{"[::1]x", peerEntry{}, false},
		{"[10.0.0.1]:1", peerEntry{}, false},
		{"[pacs]:1", peerEntry{}, false},
		{"a:b:c", peerEntry{}, false},
		{"http://pacs:7946", peerEntry{}, false},
		{"node/10.0.0.1", peerEntry{}, false},
		{"a b", peerEntry{}, false},
	}
	for _, tt := range tests {
		got, err := parsePeer(tt.in, 7946)
		tt.want.text = tt.in
		if (err == nil) != tt.ok || tt.ok && got != tt.want {
			t.Errorf("%q: %+v, %v", tt.in, got, err)
		}
	}
}

func FuzzParsePeer(f *testing.F) {
	f.Add("[2001:db8::1]:8000")
	f.Add("pacs:9")
	f.Fuzz(func(t *testing.T, s string) {
		if p, err := parsePeer(s, 7946); err == nil && (p.host == "" || p.port == 0) {
			t.Fatalf("%q: %+v", s, p)
		}
	})
}
