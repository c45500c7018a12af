package admin

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
)

// FuzzAdmin sends arbitrary requests to the admin routes. Only an authenticated, same-site POST may
// trigger an action, and no request may cause a 500.
func FuzzAdmin(f *testing.F) {
	f.Add("POST", "/dicomweb-oauth/servers/azure/test", "", "", "", "Bearer "+adminToken, "")
	f.Add("POST", "/dicomweb-oauth/servers/a%2Fb/invalidate", "https://evil.example", "cross-site", "text/plain", "Bearer "+adminToken, "x=1")
	f.Add("POST", "/dicomweb-oauth/cache/clear", "http://127.0.0.1", "same-origin", "application/json", "Bearer wrong", "{}")
	f.Add("GET", "/plugins/oauth/status", "", "", "", "", "")
	f.Add("HEAD", "/dicomweb-oauth/live", "null", "", "", "", "")
	f.Add("GET", "/dicomweb-oauth/failures?server=%zz", "", "", "", "Bearer "+adminToken, "")
	f.Add("GET", "/dicomweb-oauth/ui/?token=%22%3E", "", "", "", "Bearer "+adminToken, "")
	f.Add("GET", "/dicomweb-oauth/ui?x", "", "", "", "Bearer "+adminToken, "")
	auth, err := NewAuthenticator([]byte(adminToken))
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, method, path, origin, site, contentType, authorization, body string) {
		u, err := url.ParseRequestURI(path)
		if err != nil {
			return // net/http would reject it before the handler runs.
		}
		acted := false
		act := func(context.Context, string) (diagnosis.TestResult, error) {
			acted = true
			return diagnosis.TestResult{}, nil
		}
		handler := New(Config{
			Status: func(context.Context) diagnosis.Status { return diagnosis.Status{Status: diagnosis.Healthy} }, Servers: func(context.Context) []diagnosis.ServerStatus { return nil },
			Cluster: func(context.Context) diagnosis.ClusterStatus { return diagnosis.ClusterStatus{} }, Test: act, Invalidate: act, Failures: fakeFailures,
			ClearCache: func(context.Context) error { acted = true; return nil },
			Auth:       auth,
		})
		r := &http.Request{Method: method, URL: u, Host: "127.0.0.1", Body: io.NopCloser(strings.NewReader(body)), Header: http.Header{}}
		for name, value := range map[string]string{"Origin": origin, "Sec-Fetch-Site": site, "Content-Type": contentType, "Authorization": authorization} {
			if value != "" {
				r.Header.Set(name, value)
			}
		}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		allowed := method == http.MethodPost && authorization == "Bearer "+adminToken && site != "cross-site" && site != "same-site"
		if acted && (!allowed || origin != "" && site != "same-origin" && !isOwnOrigin(r, origin)) {
			t.Fatalf("%s %s from %q (%s) was acted on", method, path, origin, site)
		}
		if w.Code == http.StatusInternalServerError || method != http.MethodHead && w.Header().Get("Content-Security-Policy") == "" && w.Code != http.StatusTemporaryRedirect && !json.Valid(w.Body.Bytes()) {
			t.Fatalf("%s %s: %d %q", method, path, w.Code, w.Body)
		}
	})
}
