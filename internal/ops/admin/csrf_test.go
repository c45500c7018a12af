package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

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
