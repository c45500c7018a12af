package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func parseErrorBody(t *testing.T, body string) reply.ErrorBody {
	t.Helper()
	var e struct {
		PluginVersion string          `json:"plugin_version"`
		APIVersion    string          `json:"api_version"`
		Timestamp     time.Time       `json:"timestamp"`
		Data          reply.ErrorBody `json:"data"`
	}
	if err := json.Unmarshal([]byte(body), &e); err != nil {
		t.Fatalf("not an envelope: %v in %q", err, body)
	}
	if e.APIVersion != "2.0" || e.Timestamp.IsZero() || e.Data.Message == "" || len(e.Data.Troubleshooting) == 0 {
		t.Errorf("incomplete envelope: %s", body)
	}
	return e.Data
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantEqual[T comparable](t *testing.T, what string, got, wanted T) {
	t.Helper()
	if got != wanted {
		t.Errorf("%s: got %v, want %v", what, got, wanted)
	}
}

func newTestHandler(t *testing.T, change func(*Config)) http.Handler {
	t.Helper()
	reg := prometheus.NewRegistry()
	metrics, err := reply.NewMetrics(reg)
	must(t, err)
	act := func(_ context.Context, name string) (diagnosis.TestResult, error) {
		switch name {
		case "my pacs":
			return diagnosis.TestResult{Server: name, Status: "success", TokenAcquired: true, HasToken: true, Provider: "generic", ExpiresIn: 3600}, nil
		case "refused":
			return diagnosis.TestResult{}, fmt.Errorf("fill: %w", &problem.Problem{Code: "AUTH-001", RetryAfter: 30 * time.Second})
		case "panic":
			panic("planted")
		}
		return diagnosis.TestResult{}, ErrUnknownServer
	}
	cfg := Config{
		Version: "1.2.3",
		Status: func(context.Context) diagnosis.Status {
			return diagnosis.Status{Status: diagnosis.Healthy, TokenManagers: 1, ServersConfigured: 1}
		},
		Servers:    func(context.Context) []diagnosis.ServerStatus { return nil },
		Cluster:    func(context.Context) diagnosis.ClusterStatus { return diagnosis.ClusterStatus{} },
		Failures:   fakeFailures,
		Test:       act,
		Invalidate: act,
		Renew:      act,
		ClearCache: func(context.Context) error { return nil },
		Gatherer:   reg,
		Metrics:    metrics,
	}
	if change != nil {
		change(&cfg)
	}
	return New(cfg)
}

const adminToken = "0123456789abcdef0123"

func newTestAuthenticator(t *testing.T) *Authenticator {
	t.Helper()
	o, err := NewAuthenticator([]byte(adminToken + "\n"))
	must(t, err)
	return o
}

func serveRequest(t *testing.T, h http.Handler, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	req := httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w
}

func dataOf(t *testing.T, w *httptest.ResponseRecorder) map[string]any {
	t.Helper()
	var e struct {
		PluginVersion string         `json:"plugin_version"`
		APIVersion    string         `json:"api_version"`
		Data          map[string]any `json:"data"`
	}
	must(t, json.Unmarshal(w.Body.Bytes(), &e))
	if e.PluginVersion != "1.2.3" || e.APIVersion != "2.0" {
		t.Errorf("envelope: %s", w.Body)
	}
	return e.Data
}

func TestAdmin_RoutesRespondWithTheEnvelope(t *testing.T) {
	h := newTestHandler(t, nil)
	for target, key := range map[string]string{
		"/dicomweb-oauth/live": "status", "/dicomweb-oauth/status": "servers_configured", "/plugins/oauth/status": "token_managers",
		"/dicomweb-oauth/servers": "servers", "/dicomweb-oauth/cluster": "members",
	} {
		w := serveRequest(t, h, http.MethodGet, target, "")
		wantEqual(t, target, w.Code, 200)
		wantEqual(t, target, w.Header().Get("Cache-Control"), "no-store")
		if _, ok := dataOf(t, w)[key]; !ok {
			t.Errorf("%s: no %q in %s", target, key, w.Body)
		}
		w = serveRequest(t, h, http.MethodHead, target, "")
		wantEqual(t, "HEAD "+target, w.Code, 200)
		wantEqual(t, "HEAD "+target, w.Body.Len(), 0)
	}
	for _, target := range []string{"/dicomweb-oauth/metrics", "/plugins/oauth/metrics"} {
		w := serveRequest(t, h, http.MethodGet, target, "")
		if w.Code != 200 || !strings.Contains(w.Body.String(), `dicomweb_oauth_http_requests_total{endpoint="live",method="GET",status="200"} 1`) {
			t.Errorf("%s: %d %s", target, w.Code, w.Body)
		}
	}
	for _, target := range []string{"/", "/dicomweb-oauth/", "/dicomweb-oauth/nope", "/plugins/oauth/servers", "/dicomweb-oauth/servers//test", "/dicomweb-oauth/servers/a/b/test", "/dicomweb-oauth/servers/a/nope"} {
		w := serveRequest(t, h, http.MethodGet, target, "")
		wantEqual(t, target, w.Code, 404)
		parseErrorBody(t, w.Body.String())
	}
}

func TestAdmin_UnhealthyIs503AndLiveStays200(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Status = func(context.Context) diagnosis.Status { return diagnosis.Status{Status: diagnosis.Unhealthy} }
	})
	wantEqual(t, "status", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "").Code, 503)
	wantEqual(t, "live", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/live", "").Code, 200)
}

func TestAdmin_TestAndInvalidate(t *testing.T) {
	h := newTestHandler(t, nil)
	for _, act := range []string{"test", "renew", "invalidate"} {
		w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/my%20pacs/"+act, "")
		wantEqual(t, act, w.Code, 200)
		wantEqual[any](t, act, dataOf(t, w)["expires_in"], 3600.0)
		w = serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/x/"+act, "")
		wantEqual(t, "unknown", w.Code, 404)
		f := parseErrorBody(t, w.Body.String())
		wantEqual(t, "unknown", f.ErrorCode, "REQ-001")
		wantEqual[any](t, "status inside", f.Details["http_status"], 404.0)
		w = serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/refused/"+act, "")
		wantEqual(t, "refused", w.Code, 502)
		wantEqual(t, "Retry-After", w.Header().Get("Retry-After"), "30")
		wantEqual(t, "code", parseErrorBody(t, w.Body.String()).ErrorCode, "AUTH-001")
	}
	wantEqual(t, "clear", serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "").Code, 200)
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/panic/test", "")
	wantEqual(t, "panic", w.Code, 500)
}

// Obtaining a token does not prove that the archive accepts it, so the result reports both.
func TestAdmin_TestReportsTokenAndArchive(t *testing.T) {
	for name, c := range map[string]struct {
		archive proxy.ProbeResult
		status  int
		summary string
	}{
		"taken":         {proxy.ProbeResult{Accepted: true, HTTPStatus: 200}, 200, "token and query OK"},
		"another Url":   {proxy.ProbeResult{Accepted: true, HTTPStatus: 404, Message: "answered 404"}, 200, "token OK; the archive answered 404"},
		"refused":       {proxy.ProbeResult{HTTPStatus: 403, Message: "refused", Status: 502}, 502, "token OK, query failed: refused"},
		"does not come": {proxy.ProbeResult{Message: "silent", Status: 504}, 504, "token OK, query failed: silent"},
	} {
		h := newTestHandler(t, func(a *Config) {
			a.Probe = func(context.Context, string) proxy.ProbeResult { return c.archive }
		})
		w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/my%20pacs/test", "")
		wantEqual(t, name, w.Code, c.status)
		data := dataOf(t, w)
		wantEqual[any](t, name+": token", data["token_acquired"], true)
		wantEqual[any](t, name+": summary", data["summary"], c.summary)
		archive, _ := data["archive"].(map[string]any)
		wantEqual[any](t, name+": archive", archive["accepted"], c.archive.Accepted)
		wantEqual(t, name, serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/my%20pacs/token", "").Code, 200)
	}
}

func TestAdmin_DoctorIs503WhileStopping(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Doctor = func(context.Context) (doctor.Report, error) { return doctor.Report{}, doctor.ErrClosed }
	})
	w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/doctor", "")
	wantEqual(t, "status", w.Code, http.StatusServiceUnavailable)
	wantEqual(t, "what to do", strings.Join(parseErrorBody(t, w.Body.String()).Troubleshooting, "; "), "retry after the instance has restarted")
}

func TestAdmin_WrongMethodIs405WithAllow(t *testing.T) {
	h := newTestHandler(t, nil)
	for target, allow := range map[string]string{
		"/dicomweb-oauth/status": "GET, HEAD", "/dicomweb-oauth/servers/a/test": "POST", "/dicomweb-oauth/cache/clear": "POST",
	} {
		w := serveRequest(t, h, http.MethodPut, target, "")
		wantEqual(t, target, w.Code, 405)
		wantEqual(t, target, w.Header().Get("Allow"), allow)
	}
	wantEqual(t, "GET test", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/servers/my%20pacs/test", "").Code, 405)
}

// The code's own advice is about the identity provider, which plays no part in clearing the cache.
func TestAdmin_FailedClearNamesTheCache(t *testing.T) {
	h := newTestHandler(t, func(cfg *Config) {
		cfg.ClearCache = func(context.Context) error { return errors.New("connection refused") }
	})
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
	wantEqual(t, "status", w.Code, http.StatusServiceUnavailable)
	for _, want := range []string{problem.CodeAcquisition, "may still use the old tokens", "connection refused", "orthanc-oauth clear again"} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("no %q in %s", want, w.Body)
		}
	}
}
