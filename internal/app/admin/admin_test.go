package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/reply"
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
	act := func(_ context.Context, name string) (TestResult, error) {
		switch name {
		case "my pacs":
			return TestResult{Server: name, Status: "success", TokenAcquired: true, HasToken: true, Provider: "generic", ExpiresIn: 3600}, nil
		case "refused":
			return TestResult{}, fmt.Errorf("fill: %w", &problem.Trouble{Code: "AUTH-001", RetryAfter: 30 * time.Second})
		case "panic":
			panic("planted")
		}
		return TestResult{}, ErrUnknownServer
	}
	cfg := Config{
		Version:    "1.2.3",
		Status:     func(context.Context) Status { return Status{Status: Healthy, TokenManagers: 1, ServersConfigured: 1} },
		Servers:    func(context.Context) []ServerStatus { return nil },
		Cluster:    func(context.Context) ClusterStatus { return ClusterStatus{} },
		Failures:   fakeFailures,
		Test:       act,
		Invalidate: act,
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

func newTestAuthenticator(t *testing.T) *Operators {
	t.Helper()
	o, err := NewOperators([]byte(adminToken + "\n"))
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
	h := newTestHandler(t, func(c *Config) { c.Status = func(context.Context) Status { return Status{Status: Unhealthy} } })
	wantEqual(t, "status", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "").Code, 503)
	wantEqual(t, "live", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/live", "").Code, 200)
}

func TestAdmin_TestAndInvalidate(t *testing.T) {
	h := newTestHandler(t, nil)
	for _, act := range []string{"test", "invalidate"} {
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
		archive proxy.ArchiveResult
		status  int
		summary string
	}{
		"taken":         {proxy.ArchiveResult{Accepted: true, HTTPStatus: 200}, 200, "token yes, archive yes"},
		"another Url":   {proxy.ArchiveResult{Accepted: true, HTTPStatus: 404, Message: "answered 404"}, 200, "token yes, archive yes: it answered 404"},
		"refused":       {proxy.ArchiveResult{HTTPStatus: 403, Message: "refused", Status: 502}, 502, "token yes, archive no: refused"},
		"does not come": {proxy.ArchiveResult{Message: "silent", Status: 504}, 504, "token yes, archive no: silent"},
	} {
		h := newTestHandler(t, func(a *Config) {
			a.Probe = func(context.Context, string) proxy.ArchiveResult { return c.archive }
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
	wantEqual(t, "what to do", strings.Join(parseErrorBody(t, w.Body.String()).Troubleshooting, "; "), "ask again when it has started")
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

// The Host of these requests is example.com.
func TestAdmin_CrossSitePostsAreRefused(t *testing.T) {
	h := newTestHandler(t, nil)
	jsonType := []string{"Content-Type", "application/json; charset=utf-8"}
	for _, c := range []struct {
		name    string
		status  int
		body    string
		headers []string
	}{
		{"plain curl", 200, "", nil},
		{"curl with a form type and no body", 200, "", []string{"Content-Type", "application/x-www-form-urlencoded"}},
		{"JSON", 200, "{}", jsonType},
		{"body without JSON", 415, "x=1", []string{"Content-Type", "text/plain"}},
		{"same origin", 200, "", append(jsonType, "Origin", "http://example.com", "Sec-Fetch-Site", "same-origin")},
		{"same origin with the default port", 200, "", append(jsonType, "Origin", "https://EXAMPLE.com:443")},
		{"Origin without JSON", 415, "", []string{"Origin", "http://example.com"}},
		{"behind a proxy", 200, "", append(jsonType, "Origin", "https://pacs.site", "X-Forwarded-Host", "outer.site, pacs.site")},
		{"other origin", 403, "", append(jsonType, "Origin", "http://evil.example")},
		{"other port", 403, "", append(jsonType, "Origin", "http://example.com:8080")},
		{"null", 403, "", append(jsonType, "Origin", "null")},
		{"two origins", 403, "", append(jsonType, "Origin", "http://example.com", "Origin", "http://evil.example")},
		{"cross-site", 403, "", append(jsonType, "Sec-Fetch-Site", "cross-site")},
		{"same-site", 403, "", append(jsonType, "Sec-Fetch-Site", "same-site")},
		{"typed into the browser", 200, "", append(jsonType, "Sec-Fetch-Site", "none")},
		{"large", 413, strings.Repeat("x", maxBody+1), jsonType},
	} {
		w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/my%20pacs/test", c.body, c.headers...)
		wantEqual(t, c.name, w.Code, c.status)
	}
}

func TestAdmin_TokenGuardsAllButLive(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Operators = newTestAuthenticator(t) })
	wantEqual(t, "live", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/live", "").Code, 200)
	for name, c := range map[string]struct {
		status int
		header []string
	}{
		"none": {401, nil}, "wrong": {401, []string{"Authorization", "Bearer 0123456789abcdef0124"}},
		"basic": {401, []string{"Authorization", "Basic 0123456789abcdef0123"}},
		"twice": {401, []string{"Authorization", "Bearer 0123456789abcdef0123", "Authorization", "Bearer x"}},
		"right": {200, []string{"Authorization", "bearer 0123456789abcdef0123"}},
	} {
		w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "", c.header...)
		wantEqual(t, name, w.Code, c.status)
	}
}

func TestAdmin_LimitIsForPostsAndPerAddress(t *testing.T) {
	limit := NewLimit(2, time.Hour, true)
	h := newTestHandler(t, func(c *Config) { c.Limit = limit })
	post := func(addr string) int {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/dicomweb-oauth/servers/my%20pacs/test", nil)
		req.RemoteAddr = addr
		req.Header.Set("X-Forwarded-For", "10.9.9."+addr[len(addr)-1:])
		w := httptest.NewRecorder()
		h.ServeHTTP(w, req)
		return w.Code
	}
	wantEqual(t, "1", post("10.0.0.1:1"), 200)
	wantEqual(t, "2", post("10.0.0.1:2"), 200)
	wantEqual(t, "3", post("10.0.0.1:3"), 429)
	wantEqual(t, "another address", post("10.0.0.2:1"), 200)
	wantEqual(t, "GET", serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status", "").Code, 200)
	all := NewLimit(1, time.Hour, false)
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	if all(req) != 0 || all(req) < 59*time.Minute {
		t.Error("one bucket for all did not let exactly one through")
	}
}

// The warning appears once a minute, with the number of requests refused since the previous
// warning.
func TestAdmin_LimitIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		h := newTestHandler(t, func(c *Config) {
			c.Limit, c.Log = NewLimit(2, time.Minute, false), slog.New(slog.NewTextHandler(&log, nil))
		})
		refused := 0
		for range 100 {
			if serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "").Code == http.StatusTooManyRequests {
				refused++
			}
		}
		wantEqual(t, "refused", refused, 98)
		wantEqual(t, "lines", strings.Count(log.String(), "too many POST requests"), 1)
		time.Sleep(time.Minute)
		for range 5 {
			serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
		}
		wantEqual(t, "lines a minute later", strings.Count(log.String(), "too many POST requests"), 2)
		if !strings.Contains(log.String(), "refused=98") {
			t.Errorf("the count is missing: %s", log.String())
		}
	})
}

func TestCheckHost_RefusesReboundNames(t *testing.T) {
	h := CheckHost(func(name string) bool { return name == "sidecar.site" }, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(204) }))
	for host, code := range map[string]int{
		"localhost:8043": 204, "127.0.0.1:8043": 204, "[::1]:8043": 204, "::1": 204, "sidecar.site": 204, "SIDECAR.site.:443": 204,
		"evil.example": 421, "127.0.0.1.evil.example:8043": 421, "": 421,
	} {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		req.Host = host
		w := httptest.NewRecorder()
		h.ServeHTTP(w, req)
		wantEqual(t, host, w.Code, code)
	}
}
