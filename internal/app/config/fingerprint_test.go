package config

import (
	"strings"
	"testing"
)

func TestFingerprint_ChangesOnlyWithSharedSettings(t *testing.T) {
	const a = `{"DicomWebOAuth": {"CacheBackend": "gossip", "Gossip": {"Name": "a", "Peers": ["b"], "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="},
		"Servers": {"pacs": {"Url": "https://dicom.example.com/", "TokenEndpoint": "https://idp.example.com/token", "ClientId": "orthanc", "ClientSecret": "canary-0123456789-canary"}}}}`
	fingerprintOf := func(text string) string {
		t.Helper()
		conf, err := Parse([]byte(text), Options{})
		if err != nil {
			t.Fatal(err)
		}
		before := conf.Fingerprint()
		if again := conf.Fingerprint(); len(before) != 8 || again != before {
			t.Fatalf("%q, then %q", before, again)
		}
		return before
	}
	for change, same := range map[string]bool{
		`"Name": "a" -> "Name": "b"`:                true,
		`["b"] -> ["a", "c"]`:                       true,
		`canary-0123456789 -> another-0123456789`:   true,
		`"DicomWebOAuth": { -> "DicomWebOAuth": { `: true,
		`"orthanc" -> "other"`:                      false,
		`"Name": "a" -> "ClusterName": "b"`:         false,
		`https://dicom -> https://archive`:          false,
	} {
		from, to, _ := strings.Cut(change, " -> ")
		if got := fingerprintOf(a) == fingerprintOf(strings.Replace(a, from, to, 1)); got != same {
			t.Errorf("%s: same is %v", change, got)
		}
	}
}
