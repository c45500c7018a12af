package provider

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

const issuer = "https://idp.example/realms/hospital"

// startDiscovery runs a Discovery until the test ends, and returns it with a Fetcher that uses it.
func startDiscovery(t *testing.T, rt http.RoundTripper, cfg DiscoveryConfig) (*Discovery, Fetcher) {
	t.Helper()
	cfg.Transport = rt
	d, err := NewDiscovery(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		d.Run(ctx)
	}()
	t.Cleanup(func() { stop(); <-ended })
	return d, d.Fetcher(func(m Metadata) (Fetcher, error) {
		return NewClientCredentials(Config{TokenEndpoint: m.TokenEndpoint, ClientID: "orthanc", ClientSecret: NewSecret("word"), AuthStyle: AuthPost, Transport: rt})
	})
}

func discoveryDocument(endpoint string) map[string]any {
	return map[string]any{"issuer": issuer, "token_endpoint": endpoint}
}

// movableProvider is a provider that serves token requests at one path, which a test can change.
type movableProvider struct {
	*idptest.IdP
	path atomic.Value // string
	down atomic.Bool  // requests for the discovery document fail
}

func newMovableProvider() *movableProvider {
	m := &movableProvider{IdP: idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{"word"}}}})}
	m.path.Store("/a")
	m.Publish(discoveryDocument("https://idp.example/a"))
	return m
}

func (m *movableProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isDiscovery := strings.Contains(r.URL.Path, "/.well-known/")
	switch {
	case isDiscovery && m.down.Load():
		w.WriteHeader(http.StatusBadGateway)
	case !isDiscovery && r.URL.Path != m.path.Load():
		w.WriteHeader(http.StatusNotFound)
	default:
		m.IdP.ServeHTTP(w, r)
	}
}

// Token requests use the known endpoint. The document is polled in the background, about twice an
// hour.
func TestDiscovery_PollsInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newMovableProvider()
		_, client := startDiscovery(t, idptest.InMemory(idp), DiscoveryConfig{Issuer: issuer + "/"})
		for range 60 {
			if _, err := client.Fetch(t.Context()); err != nil { // the first call waits for the first poll
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		if n := idp.DiscoveryRequests(); n != 3 {
			t.Errorf("%d polls in an hour", n)
		}
		idp.down.Store(true) // the document is unavailable for a day
		time.Sleep(24 * time.Hour)
		if _, err := client.Fetch(t.Context()); err != nil {
			t.Errorf("the known endpoint was forgotten: %v", err)
		}
	})
}

// If a provider moves its endpoint and keeps the old one for an hour, no request fails. If it
// removes the old one at once, the first failed request triggers a poll.
func TestDiscovery_FollowsAnEndpointThatMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newMovableProvider()
		var log bytes.Buffer
		d, client := startDiscovery(t, idptest.InMemory(idp), DiscoveryConfig{Issuer: issuer, Log: slog.New(slog.NewTextHandler(&log, nil))})
		synctest.Wait()
		idp.Publish(discoveryDocument("https://idp.example/b"))
		time.Sleep(time.Hour)
		if m, err := d.Metadata(t.Context()); err != nil || m.TokenEndpoint != "https://idp.example/b" {
			t.Errorf("%+v, %v", m, err)
		}
		idp.path.Store("/b")
		if _, err := client.Fetch(t.Context()); err != nil {
			t.Error(err)
		}
		time.Sleep(2 * time.Minute)
		idp.Publish(discoveryDocument("https://idp.example/c"))
		idp.path.Store("/c")
		if _, err := client.Fetch(t.Context()); err == nil {
			t.Error("got a token from the removed endpoint")
		}
		synctest.Wait()
		if _, err := client.Fetch(t.Context()); err != nil {
			t.Error(err)
		}
		if n := strings.Count(log.String(), "provider moved its token endpoint"); n != 2 {
			t.Errorf("%d moves in the log:\n%s", n, &log)
		}
	})
}

// Without a document, a token request is not sent and fails as Unreachable with the cause. The poll
// is repeated until it succeeds.
func TestDiscovery_ReportsItsErrorUntilTheFirstSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newMovableProvider()
		idp.down.Store(true)
		_, client := startDiscovery(t, idptest.InMemory(idp), DiscoveryConfig{Issuer: issuer})
		for range 10 {
			_, err := client.Fetch(t.Context())
			e, ok := errors.AsType[*Error](err)
			if !ok || e.Reach != Unreachable || e.Status != 502 || !strings.Contains(e.Error(), issuer+"/.well-known/openid-configuration") {
				t.Fatalf("got %v", err)
			}
		}
		if client.Probe(t.Context()) == nil || idp.Counts().Total != 0 {
			t.Error("the probe succeeded or a request was sent without an endpoint")
		}
		idp.down.Store(false)
		time.Sleep(5 * time.Second)
		if _, err := client.Fetch(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// While no endpoint is known, token requests make the poll come sooner, but only during an outage.
func TestDiscovery_TokenRequestsCausePollsOnlyDuringAnOutage(t *testing.T) {
	for _, c := range []struct {
		status     int
		retryAfter string
		causePolls bool
	}{{503, "", true}, {503, "60", false}, {429, "", false}, {404, "", false}} {
		synctest.Test(t, func(t *testing.T) {
			var polls atomic.Int32
			_, client := startDiscovery(t, idptest.InMemory(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				polls.Add(1)
				w.Header().Set("Retry-After", c.retryAfter)
				w.WriteHeader(c.status)
			})), DiscoveryConfig{Issuer: issuer})
			time.Sleep(130 * time.Second) // the next regular poll is at 255 s
			polls.Store(0)
			for range 10 {
				_, _ = client.Fetch(t.Context())
				_, _ = client.Fetch(t.Context()) // too soon for another poll
				time.Sleep(5 * time.Second)
			}
			if n := polls.Load(); c.causePolls && n != 10 || !c.causePolls && n != 0 {
				t.Errorf("%+v: %d polls", c, n)
			}
		})
	}
}

func TestDiscovery_RefusesWhatItCannotTrust(t *testing.T) {
	for _, c := range []struct {
		name, body string
		status     int
		text, hint string
	}{
		{"another issuer", `{"issuer":"https://evil.example","token_endpoint":"https://evil.example/t"}`, 200, `calls itself \"https://evil.example\"`, "set Issuer to the name"},
		{"no issuer", `{"token_endpoint":"https://idp.example/t"}`, 200, "calls itself", "set Issuer to the name"},
		{"no endpoint", `{"issuer":"` + issuer + `"}`, 200, "contains no token_endpoint", "names no usable token endpoint"},
		{"http", `{"issuer":"` + issuer + `","token_endpoint":"http://idp.example/t"}`, 200, "must use https", "names no usable token endpoint"},
		{"http on loopback", `{"issuer":"` + issuer + `","token_endpoint":"http://127.0.0.1/t"}`, 200, "does not use https", "names no usable token endpoint"},
		{"a page", `<html>Sign in</html>`, 200, "not a JSON object", "HTML page"},
		{"oversized document", `{"issuer":"` + strings.Repeat("x", maxBody), 200, "exceeds", ""},
		{"document not found", ``, 404, "status 404", "check the path of Issuer"},
		{"an issuer without a document, as in Azure AD B2C", `{"issuer":"https://idp.example/tenant-id/","token_endpoint":"https://idp.example/t"}`, 200, "calls itself", "replace Issuer with TokenEndpoint"},
		{"no document at the issuer's own name", ``, 404, "status 404", "replace that setting with TokenEndpoint"},
		{"a firewall", ``, 403, "status 403", "refused the request for the discovery document"},
		{"a gateway", `{"message":"No API key found in request"}`, 401, "status 401", "without credentials or an API key"},
		{"elsewhere", ``, 302, "status 302", "Issuer redirects"},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, _ := startDiscovery(t, fixedResponder(c.status, nil, c.body), DiscoveryConfig{Issuer: issuer})
			_, err := d.Metadata(t.Context())
			e, ok := errors.AsType[*Error](err)
			if !ok {
				t.Fatalf("%s: got %v, want an *Error", c.name, err)
			}
			if e.Code != CodeResponse || e.Reach != Unreachable || !strings.Contains(e.Error(), strings.ReplaceAll(c.text, `\"`, `"`)) || !strings.Contains(e.Hint, c.hint) {
				t.Errorf("%s: %v, hint %q", c.name, err, e.Hint)
			}
		})
	}
}

func TestNewDiscovery_ChecksItsConfig(t *testing.T) {
	for _, c := range []struct{ issuer, fhir, want string }{
		{"https://idp.example", "", "https://idp.example/.well-known/openid-configuration"},
		{"https://idp.example/", "", "https://idp.example/.well-known/openid-configuration"},
		{"", "https://ehr.example/fhir/r4/", "https://ehr.example/fhir/r4/.well-known/smart-configuration"},
		{"", "https://ehr.example/fhir/.well-known/smart-configuration", "https://ehr.example/fhir/.well-known/smart-configuration"},
		{"", "", ""},
		{"https://a", "https://b", ""},
		{"http://idp.example", "", ""},
		{"https://u:canary@idp.example", "", ""},
		{"https://idp.example?x=canary", "", ""},
	} {
		d, err := NewDiscovery(DiscoveryConfig{Issuer: c.issuer, FHIRBase: c.fhir})
		if (err == nil) != (c.want != "") || err == nil && d.source.url.String() != c.want || err != nil && strings.Contains(err.Error(), "canary") {
			t.Errorf("%q %q: %v", c.issuer, c.fhir, err)
		}
	}
}

func TestMetadata_ReportsSupportedMethods(t *testing.T) {
	smart, err := newMetadataSource("", "https://ehr.example/fhir", offerHTTP)
	if err != nil {
		t.Fatal(err)
	}
	body := []byte(`{"issuer":"https://elsewhere","token_endpoint":"https://ehr.example/t","token_endpoint_auth_methods_supported":["private_key_jwt",7,"a b\n"],
		"token_endpoint_auth_signing_alg_values_supported":["RS384","ES384"],"mtls_endpoint_aliases":{"token_endpoint":"https://mtls.ehr.example/t"}}`)
	for mutual, endpoint := range map[bool]string{false: "https://ehr.example/t", true: "https://mtls.ehr.example/t"} {
		m, err := smart.parseDocument(body, mutual)
		if err != nil || m.TokenEndpoint != endpoint || strings.Join(m.AuthMethods, " ") != "private_key_jwt" || len(m.Algorithms) != 2 {
			t.Errorf("%+v, %v", m, err)
		}
	}
	for _, c := range []struct {
		methods string
		style   AuthStyle
		want    AuthStyle
		wantErr bool
	}{
		{"", AuthAuto, AuthAuto, false},
		{"client_secret_basic", AuthAuto, AuthAuto, false},
		{"client_secret_post private_key_jwt", "", AuthPost, false},
		{"private_key_jwt", AuthAuto, "", true},
		{"private_key_jwt", AuthBasic, AuthBasic, false},
	} {
		got, err := Metadata{AuthMethods: strings.Fields(c.methods)}.Style(c.style)
		if got != c.want || (err != nil) != c.wantErr || c.wantErr && !strings.Contains(hintOfCause(err).String(), "PrivateKeyFile") {
			t.Errorf("%q with %q: %q, %v", c.methods, c.style, got, err)
		}
	}
}

// FuzzMetadata checks that every endpoint accepted from a document is a valid https token endpoint.
func FuzzMetadata(f *testing.F) {
	from, err := newMetadataSource(issuer, "", offerHTTP)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(`{"issuer":"`+issuer+`","token_endpoint":"https://a/t","mtls_endpoint_aliases":{"token_endpoint":"https://b/t"}}`), true)
	f.Add([]byte(`{"issuer":"`+issuer+`","token_endpoint":"http://[::1]/t","token_endpoint_auth_methods_supported":{}}`), false)
	f.Fuzz(func(t *testing.T, body []byte, mutual bool) {
		m, err := from.parseDocument(body, mutual)
		if err != nil {
			return
		}
		if _, err := NewClientCredentials(Config{TokenEndpoint: m.TokenEndpoint, ClientID: "id"}); err != nil || !strings.HasPrefix(strings.ToLower(m.TokenEndpoint), "https:") {
			t.Errorf("%q: %v", m.TokenEndpoint, err)
		}
	})
}
