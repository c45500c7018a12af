package jwt

import (
	"encoding/base64"
	"net/http"
	"testing"
	"time"
)

func TestLag(t *testing.T) {
	response := http.Header{"Date": {time.Unix(1000, 0).UTC().Format(http.TimeFormat)}}
	jwt := func(claims string) string { return "h." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".s" }
	for claims, want := range map[string]time.Duration{
		`{"nbf": 1025}`:              25 * time.Second,
		`{"iat": 1002}`:              2 * time.Second,
		`{"iat": 1005, "nbf": 0}`:    5 * time.Second,
		`{"iat": 990, "nbf": 1005}`:  5 * time.Second,
		`{"iat": 1000, "nbf": 1000}`: 0,
		`{"iat": 1000.9}`:            0,
		`{"iat": 700}`:               0,
		`{"iat": 1e300}`:             maxLag,
		`{"iat": "soon"}`:            0,
		`{}`:                         0,
	} {
		if got := ClockLag(jwt(claims), response); got != want {
			t.Errorf("%s: got %v, want %v", claims, got, want)
		}
	}
	if got := ClockLag("opaque", response); got != 0 {
		t.Errorf("an opaque token: got %v", got)
	}
	if got := ClockLag(jwt(`{"nbf": 1025}`), http.Header{}); got != 0 {
		t.Errorf("without a Date: got %v", got)
	}
}
