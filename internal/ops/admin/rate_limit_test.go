package admin

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAdmin_LimitIsForPostsAndPerAddress(t *testing.T) {
	limit := NewRateLimiter(2, time.Hour, true)
	h := newTestHandler(t, func(c *Config) { c.RateLimit = limit })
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
	all := NewRateLimiter(1, time.Hour, false)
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
			c.RateLimit, c.Log = NewRateLimiter(2, time.Minute, false), slog.New(slog.NewTextHandler(&log, nil))
		})
		refused := 0
		for range 100 {
			if serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "").Code == http.StatusTooManyRequests {
				refused++
			}
		}
		wantEqual(t, "refused", refused, 98)
		wantEqual(t, "lines", strings.Count(log.String(), "they exceed RateLimitRequests"), 1)
		time.Sleep(time.Minute)
		for range 5 {
			serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
		}
		wantEqual(t, "lines a minute later", strings.Count(log.String(), "they exceed RateLimitRequests"), 2)
		if !strings.Contains(log.String(), "refused=98") {
			t.Errorf("the count is missing: %s", log.String())
		}
	})
}
