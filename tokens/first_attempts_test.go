package tokens

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// These tests make the mistakes of a program that uses this package for the first time.

func TestServer_RootThatReturnsNilIsNamed(t *testing.T) {
	server := serverWithSecret(1, newFakeProvider(time.Hour))
	server.Root = func() []byte { return nil }
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, server)
	source, _ := m.Source("archive")
	_, tokenErr := source.Token(t.Context())
	_, setErr := m.SetServer(server)
	for call, err := range map[string]error{"Token": tokenErr, "SetServer": setErr, "Clear": m.Clear(t.Context())} {
		if err == nil || !strings.Contains(err.Error(), "Server.Root") {
			t.Errorf("%s: %v", call, err)
		}
	}
	if e, _ := errors.AsType[*Error](tokenErr); e == nil || e.Code != provider.CodeConfigInvalid {
		t.Errorf("the error is %#v", e)
	}
}

type clocklessBackend struct{ backend.Backend }

func (clocklessBackend) Clock() *backend.Clock { return nil }

func TestOpen_AcceptsABackendWithoutAClock(t *testing.T) {
	m := mustOpen(t, Config{Backend: clocklessBackend{backend.NewMemory(nil)}}, serverWithSecret(1, newFakeProvider(time.Hour)))
	if got := provenToken(t, m, "archive"); got != "tok-1" {
		t.Errorf("the token is %q", got)
	}
}

func TestTransport_ReplaysAfterARejectionWithoutABody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := http.Client{Transport: newTestProcess(t, newFakeProvider(time.Hour)).source.Transport(mockTransport(func(req *http.Request) *http.Response {
			if req.Header.Get("Authorization") == "Bearer tok-1" {
				return &http.Response{StatusCode: http.StatusUnauthorized}
			}
			return &http.Response{StatusCode: http.StatusOK}
		}))}
		resp, err := client.Do(newQuery(t, "https://archive.test/studies"))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("the status is %d", resp.StatusCode)
		}
	})
}

func TestTransport_NamesABaseThatReturnsNothing(t *testing.T) {
	transport := newTestProcess(t, newFakeProvider(time.Hour)).source.Transport(mockTransport(func(*http.Request) *http.Response { return nil }))
	_, err := transport.RoundTrip(newQuery(t, "https://archive.test/studies"))
	if err == nil || !strings.Contains(err.Error(), "neither a response nor an error") {
		t.Errorf("the error is %v", err)
	}
}
