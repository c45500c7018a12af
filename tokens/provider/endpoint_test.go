package provider

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestNewEndpoint_AllowsHTTPOnlyToLocalAddresses(t *testing.T) {
	for url, allowed := range map[string]bool{
		"http://169.254.169.254/token":          true,
		"http://172.16.0.3:8081/msi/token":      true,
		"http://[fd20:ce::254]/token":           true,
		"http://localhost:42356/msi/token":      true,
		"http://metadata.google.internal/token": true,
		"https://localhost:2377/token":          true,
		"http://idp.example/token":              false,
		"http://8.8.8.8/token":                  false,
		"http://u:canary@127.0.0.1/token":       false,
		"http://127.0.0.1/#f":                   false,
		"unix:///run/agent":                     false,
		"":                                      false,
	} {
		_, err := NewEndpoint(EndpointConfig{URL: url, Machine: true})
		if (err == nil) != allowed || err != nil && strings.Contains(err.Error(), "canary") {
			t.Errorf("%q: %v", url, err)
		}
	}
	if _, err := NewEndpoint(EndpointConfig{URL: "http://169.254.169.254/token"}); err == nil {
		t.Error("a provider URL with plain http was accepted")
	}
}

// An Endpoint has the same error messages, limits and scrubbing as ClientCredentials.
func TestEndpoint_FailsAsClientCredentialsDo(t *testing.T) {
	const canary = "canary-0123456789"
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusTooManyRequests)
		sent, _ := io.ReadAll(r.Body)
		_, _ = io.WriteString(w, `{"error":"slow_down","error_description":"you sent `+strings.ReplaceAll(string(sent), `"`, "'")+r.Header.Get("Authorization")+`"}`)
	}))
	defer srv.Close()
	e, err := NewEndpoint(EndpointConfig{URL: srv.URL})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []Request{
		{Form: map[string][]string{"assertion": {canary}}, Secrets: []string{canary}},
		{JSON: []byte(`{"token":"` + canary + `"}`), Secrets: []string{canary}},
		{Header: http.Header{"Authorization": {"Bearer " + canary}}, Secrets: []string{canary}},
	} {
		_, err := e.Fetch(t.Context(), r)
		refused, ok := errors.AsType[*Error](err)
		if !ok || refused.Code != CodeUnavailable || refused.RetryAfter != time.Minute || refused.Reach != Answered || refused.Retryable {
			t.Errorf("%+v", err)
			continue
		}
		if words := refused.Words.Description; strings.Contains(words, "canary") || !strings.Contains(words, "you sent") {
			t.Errorf("words %q", words)
		}
	}
}

func TestParse_GenerateAccessToken(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	r, err := parseTokenResponse([]byte(`{"accessToken":"tok","expireTime":"2026-01-02T03:59:59Z"}`), at, time.Minute)
	if err != nil || r.AccessToken.Reveal() != "tok" || r.Lifetime != time.Hour-time.Second || r.Assumed {
		t.Errorf("%+v, %v", r, err)
	}
}
