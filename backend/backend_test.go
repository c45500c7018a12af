package backend_test

import (
	"strings"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/internal/wireformat"
)

func TestIsKey(t *testing.T) {
	good := strings.Repeat("0123456789abcdef", 4)
	for key, want := range map[string]bool{
		good: true, good[1:]: false, good + "0": false, "": false,
		strings.ToUpper(good): false, good[:63] + "g": false, good[:31] + "\n" + good[32:]: false,
	} {
		if got := backend.IsKey(key); got != want {
			t.Errorf("%q: %v, want %v", key, got, want)
		}
	}
}

func TestIsCode(t *testing.T) {
	for code, want := range map[string]bool{
		"AUTH-003": true, "A": true, strings.Repeat("Z", 16): true,
		"": false, strings.Repeat("Z", 17): false, "auth-003": false, "AUTH 003": false, "A\nB": false, "É": false,
	} {
		if got := wireformat.IsCode(code); got != want {
			t.Errorf("%q: %v, want %v", code, got, want)
		}
	}
}
