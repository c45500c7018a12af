package provider

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
)

const grantBody = `{"access_token":"tok","token_type":"bearer","expires_in":3600}`

// startEndpoint starts a token endpoint and returns a client for it.
func startEndpoint(t *testing.T, style AuthStyle, h http.HandlerFunc) *ClientCredentials {
	t.Helper()
	srv := httptest.NewServer(h)
	t.Cleanup(srv.Close)
	return newTestClient(t, Config{TokenEndpoint: srv.URL + "/token", AuthStyle: style, Transport: srv.Client().Transport})
}

func newTestClient(t *testing.T, cfg Config) *ClientCredentials {
	t.Helper()
	cfg.ClientID, cfg.ClientSecret = "a:b c", NewSecret("s%:é canary")
	c, err := NewClientCredentials(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustFailFetch(t *testing.T, c *ClientCredentials) *Error {
	t.Helper()
	_, err := c.Fetch(t.Context())
	e, ok := errors.AsType[*Error](err)
	if !ok {
		t.Fatalf("got %v, want an *Error", err)
	}
	return e
}

func TestNewClientCredentials_ChecksItsConfig(t *testing.T) {
	for endpoint, ok := range map[string]bool{
		"https://idp.example/token":        true,
		"https://idp.example/token?x=1":    true,
		"http://localhost:1/token":         true,
		"http://127.3.2.1/token":           true,
		"http://[::1]:80/token":            true,
		"http://idp.example/token":         false,
		"http://localhost.evil.com/token":  false,
		"https://u:canary@idp.example/tok": false,
		"https://idp.example/#f":           false,
		"ftp://idp.example/":               false,
		"idp.example/token":                false,
		"":                                 false,
		"https://%zz canary/":              false,
	} {
		_, err := NewClientCredentials(Config{TokenEndpoint: endpoint, ClientID: "id"})
		if (err == nil) != ok {
			t.Errorf("%q: %v", endpoint, err)
		}
		if err != nil && strings.Contains(err.Error(), "canary") {
			t.Errorf("%q: the error reveals a secret: %v", endpoint, err)
		}
	}
	if _, err := NewClientCredentials(Config{TokenEndpoint: "https://a/"}); err == nil {
		t.Error("no client id: accepted")
	}
	if _, err := NewClientCredentials(Config{TokenEndpoint: "https://a/", ClientID: "i", AuthStyle: "digest"}); err == nil {
		t.Error("unknown style: accepted")
	}
}

func TestFetch_SendsWhatIsConfigured(t *testing.T) {
	var got url.Values
	var id, secret string
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		got = r.PostForm
		id, secret, _ = r.BasicAuth()
		_, _ = io.WriteString(w, grantBody)
	}))
	t.Cleanup(srv.Close)
	c := newTestClient(t, Config{
		TokenEndpoint: srv.URL, AuthStyle: AuthBasic, Scope: "a b", Audience: "aud", Resource: "res",
		EndpointParams: url.Values{"extra": {"1", "2"}, "grant_type": {"password"}},
	})
	r, err := c.Fetch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if r.AccessToken.Reveal() != "tok" || r.Lifetime != time.Hour || r.Requests != 1 {
		t.Errorf("got %+v", r)
	}
	// The credentials are form-urlencoded inside Basic.
	if id != "a%3Ab+c" || secret != "s%25%3A%C3%A9+canary" {
		t.Errorf("basic %q %q", id, secret)
	}
	want := url.Values{
		"grant_type": {"client_credentials"}, "scope": {"a b"}, "audience": {"aud"},
		"resource": {"res"}, "extra": {"1", "2"},
	}
	if got.Encode() != want.Encode() {
		t.Errorf("form %v, want %v", got, want)
	}
}

func TestFetch_PostPutsCredentialsIntoTheForm(t *testing.T) {
	c := startEndpoint(t, AuthPost, func(w http.ResponseWriter, r *http.Request) {
		if _, _, basic := r.BasicAuth(); basic || r.PostFormValue("client_secret") != "s%:é canary" || r.PostFormValue("client_id") != "a:b c" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, grantBody)
	})
	if _, err := c.Fetch(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// styleRecorder records the auth styles of the requests that an endpoint received.
type styleRecorder struct{ received []AuthStyle }

func (s *styleRecorder) record(r *http.Request) AuthStyle {
	style := AuthPost
	if _, _, basic := r.BasicAuth(); basic {
		style = AuthBasic
	}
	s.received = append(s.received, style)
	return style
}

func TestFetch_AutoRemembersWhatWorked(t *testing.T) {
	for _, refused := range []struct {
		name, body string
		status     int
	}{
		{"401 without a body", "", 401},
		{"invalid_client", `{"error":"invalid_client"}`, 400},
		{"missing parameter", `{"error":"invalid_request"}`, 400},
	} {
		t.Run(refused.name, func(t *testing.T) {
			var s styleRecorder
			c := startEndpoint(t, AuthAuto, func(w http.ResponseWriter, r *http.Request) {
				if s.record(r) == AuthBasic {
					w.WriteHeader(refused.status)
					_, _ = io.WriteString(w, refused.body)
					return
				}
				_, _ = io.WriteString(w, grantBody)
			})
			for i, requests := range []int{2, 1} {
				r, err := c.Fetch(t.Context())
				if err != nil || r.Requests != requests {
					t.Fatalf("fetch %d: %d requests, %v", i, r.Requests, err)
				}
			}
			if want := []AuthStyle{AuthBasic, AuthPost, AuthPost}; !slices.Equal(s.received, want) {
				t.Errorf("styles %v, want %v", s.received, want)
			}
		})
	}
}

func TestFetch_AutoSendsOtherRefusalsOnce(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
	}{
		{429, `{"error":"invalid_client"}`},
		{400, `{"error":"invalid_scope"}`},
		{401, `{"error":"scope_invalid"}`},
		{403, `{"error":"invalid_target"}`},
		{500, ``},
		{503, `{"error":"invalid_scope"}`},
		{302, ``},
		{200, `<html>`},
	} {
		var s styleRecorder
		cc := startEndpoint(t, AuthAuto, func(w http.ResponseWriter, r *http.Request) {
			s.record(r)
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
		})
		if e := mustFailFetch(t, cc); e.Requests > 1 {
			t.Errorf("counts %d requests", e.Requests)
		}
		if len(s.received) != 1 {
			t.Errorf("%d %s: %d requests, want 1", c.status, c.body, len(s.received))
		}
	}
}

func TestFetch_AutoStopsAtAThrottledSecondStyle(t *testing.T) {
	var s styleRecorder
	c := startEndpoint(t, AuthAuto, func(w http.ResponseWriter, r *http.Request) {
		if s.record(r) == AuthBasic {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	e := mustFailFetch(t, c)
	if e.Code != CodeUnavailable || e.RetryAfter != time.Minute || e.Requests != 2 {
		t.Errorf("got %+v", e)
	}
}

func TestFetch_Classifies(t *testing.T) {
	for _, c := range []struct {
		name, body string
		status     int
		code       Code
		pause      time.Duration
		retryable  bool
	}{
		{"invalid client", `{"error":"invalid_client"}`, 401, CodeCredentials, configErrorBackoff, false},
		{"invalid client as 400", `{"error":"invalid_client"}`, 400, CodeCredentials, configErrorBackoff, false},
		{"invalid client as 500", `{"error":"invalid_client"}`, 500, CodeCredentials, configErrorBackoff, false},
		{"bare 401", ``, 401, CodeCredentials, configErrorBackoff, false},
		{"bare 403", ``, 403, CodeCredentials, configErrorBackoff, false},
		{"invalid scope", `{"error":"invalid_scope"}`, 400, CodeScope, configErrorBackoff, false},
		{"scope_invalid", `{"error":"scope_invalid"}`, 401, CodeScope, configErrorBackoff, false},
		{"unsupported grant", `{"error":"unsupported_grant_type"}`, 400, CodeAcquisition, configErrorBackoff, false},
		{"not found", `canary`, 404, CodeAcquisition, configErrorBackoff, false},
		{"throttled", `{"error":"invalid_client"}`, 429, CodeUnavailable, 0, false},
		{"server error", `{"error":"server_error"}`, 500, CodeUnavailable, 0, true},
		{"page of a server error", `<html>canary`, 500, CodeUnavailable, 0, false},
		{"bad gateway", ``, 502, CodeUnavailable, 0, false},
		{"temporarily_unavailable error code", `{"error":"temporarily_unavailable"}`, 400, CodeUnavailable, 0, true},
		{"redirect", ``, 307, CodeResponse, badResponseBackoff, false},
		{"no content", ``, 204, CodeResponse, badResponseBackoff, false},
		{"html", `<html>canary</html>`, 200, CodeResponse, badResponseBackoff, false},
		{"too large", strings.Repeat(" ", maxBody+1), 200, CodeResponse, badResponseBackoff, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var calls atomic.Int32
			cc := startEndpoint(t, AuthBasic, func(w http.ResponseWriter, _ *http.Request) {
				calls.Add(1)
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			})
			e := mustFailFetch(t, cc)
			if e.Code != c.code || e.Status != c.status || e.RetryAfter != c.pause || e.Retryable != c.retryable || e.Reach == Unreachable {
				t.Errorf("got %+v", e)
			}
			if strings.Contains(e.Error(), "canary") {
				t.Errorf("the error reveals the body: %v", e)
			}
			if calls.Load() != 1 {
				t.Errorf("%d requests", calls.Load())
			}
		})
	}
}

func TestFetch_ConnectionRefusedIsUnreachable(t *testing.T) {
	gone := freeport.ClosedServer()
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: gone.URL + "/token?canary=1"}))
	if e.Code != CodeConnection || e.Reach != Unreachable || e.Retryable {
		t.Errorf("got %+v", e)
	}
	if strings.Contains(e.Error(), "canary") {
		t.Errorf("the error reveals the query: %v", e)
	}
}

func TestFetch_ResetAfterTheRequestIsUnanswered(t *testing.T) {
	c := startEndpoint(t, AuthBasic, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			_ = conn.(*net.TCPConn).SetLinger(0)
			_ = conn.Close()
		}
	})
	if e := mustFailFetch(t, c); e.Code != CodeConnection || e.Reach != Unanswered || e.Retryable {
		t.Errorf("got %+v", e)
	}
}

func TestFetch_TruncatedResponseIsUnanswered(t *testing.T) {
	c := startEndpoint(t, AuthBasic, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "500")
		_, _ = io.WriteString(w, `{"access_token":"tok"`)
	})
	if e := mustFailFetch(t, c); e.Code != CodeConnection || e.Reach != Unanswered || e.Retryable {
		t.Errorf("got %+v", e)
	}
}

func TestFetch_UntrustedCertificateIsDistinct(t *testing.T) {
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, grantBody) }))
	srv.Config.ErrorLog = nil
	srv.StartTLS()
	t.Cleanup(srv.Close)
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: srv.URL, Transport: &http.Transport{}}))
	if e.Code != CodeTLS || e.Reach != Unreachable || e.Retryable {
		t.Errorf("unknown authority: %+v", e)
	}
	trusted := srv.Client().Transport.(*http.Transport).Clone()
	trusted.TLSClientConfig.ServerName = "elsewhere.example"
	e = mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: srv.URL, Transport: trusted}))
	if e.Code != CodeTLS || e.Retryable {
		t.Errorf("wrong host: %+v", e)
	}
}

func TestFetch_AlertAndPlainTextAreTLSFailures(t *testing.T) {
	srv := httptest.NewUnstartedServer(http.NotFoundHandler())
	srv.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	srv.StartTLS()
	t.Cleanup(srv.Close)
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: srv.URL, Transport: srv.Client().Transport}))
	if e.Code != CodeTLS || e.Retryable {
		t.Errorf("alert: %+v", e)
	}
	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	e = mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: strings.Replace(plain.URL, "http:", "https:", 1), Transport: &http.Transport{}}))
	if e.Code != CodeTLS || e.Retryable {
		t.Errorf("plain text: %+v", e)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (rt roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return rt(r) }

// drippingBody yields one byte per second until its request ends.
type drippingBody struct{ ctx context.Context }

func (d drippingBody) Read(p []byte) (int, error) {
	select {
	case <-time.After(time.Second):
		p[0] = ' '
		return 1, nil
	case <-d.ctx.Done():
		return 0, d.ctx.Err()
	}
}

func (drippingBody) Close() error { return nil }

func drippingProvider(status int) roundTripper {
	return func(r *http.Request) (*http.Response, error) {
		return &http.Response{
			StatusCode: status, Header: http.Header{"Retry-After": {"7"}}, Body: drippingBody{r.Context()}, Request: r,
		}, nil
	}
}

func TestFetch_DrippingBodyEndsWithTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", Transport: drippingProvider(200)}))
		if e.Code != CodeTimeout || e.Reach != Unanswered {
			t.Errorf("got %+v", e)
		}
		if took := time.Since(start); took != DefaultTimeout {
			t.Errorf("took %v", took)
		}
	})
}

func TestFetch_DrippingRefusalKeepsItsMeaning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", Transport: drippingProvider(429)}))
		if e.Code != CodeUnavailable || e.RetryAfter != 7*time.Second {
			t.Errorf("got %+v", e)
		}
		if took := time.Since(start); took != refusalBodyTimeout {
			t.Errorf("took %v", took)
		}
	})
}

func TestFetch_SilentProviderEndsWithTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := roundTripper(func(r *http.Request) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		})
		if e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", Transport: silent})); e.Code != CodeTimeout || e.Reach != Unanswered || textOfCode(e.explain().Code) != hintUnanswered.String() { // the hint can be passed to other nodes
			t.Errorf("got %+v", e)
		}
	})
}

func TestFetch_ReportsCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c := startEndpoint(t, AuthBasic, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, grantBody) })
	_, err := c.Fetch(ctx)
	if e, ok := errors.AsType[*Error](err); !errors.Is(err, context.Canceled) || !ok || e.Retryable {
		t.Errorf("got %v", err)
	}
}
