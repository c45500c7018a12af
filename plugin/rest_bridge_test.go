package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/netx/httpauth"
)

func TestServe_RebuildsTheRequest(t *testing.T) {
	var got *http.Request
	var body []byte
	h := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got = r
		body, _ = io.ReadAll(r.Body)
	})
	c := restRequest{
		method: http.MethodPost,
		path:   "/dicomweb-oauth/servers/two words/test",
		query:  []keyValue{{"a", "b%20c+d%26"}, {"flag", ""}, {"raw", "x y&z"}, {"bad", "%zz"}},
		header: []keyValue{{"host", "orthanc:8042"}, {"origin", "http://orthanc:8042"}, {"sec-fetch-site", "same-origin"}},
		body:   []byte("{}"),
	}
	c.serveWith(t.Context(), h)
	if got.Method != http.MethodPost || got.URL.Path != c.path || got.Host != "orthanc:8042" || string(body) != "{}" {
		t.Errorf("got %s %s for %q with body %q", got.Method, got.URL.Path, got.Host, body)
	}
	if got.Header.Get("Origin") != "http://orthanc:8042" || got.Header.Get("Sec-Fetch-Site") != "same-origin" {
		t.Errorf("headers %v", got.Header)
	}
	if q := got.URL.Query(); q.Get("a") != "b c d&" || !q.Has("flag") || q.Get("raw") != "x y&z" || q.Get("bad") != "%zz" {
		t.Errorf("query %q", got.URL.RawQuery)
	}
	if got.RequestURI != got.URL.RequestURI() {
		t.Errorf("request URI %q", got.RequestURI)
	}
}

func TestServe_DropsTheOrthancUsersCredentials(t *testing.T) {
	h := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		for name, values := range r.Header {
			if strings.Contains(strings.Join(values, ""), "canary") {
				t.Errorf("%s came through", name)
			}
		}
	})
	c := restRequest{method: http.MethodGet, path: "/dicomweb-oauth/live", header: []keyValue{
		{"authorization", "Basic canary"},
		{"Authorization", "Basic canary"},
		{"proxy-authorization", "canary"},
		{"cookie", "session=canary"},
	}}
	c.serveWith(t.Context(), h)
}

func TestServe_PassesOnTheOrthancUserName(t *testing.T) {
	named := ""
	h := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { named = httpauth.User(r) + r.Header.Get("Authorization") })
	c := restRequest{method: http.MethodGet, path: "/", header: []keyValue{{"authorization", "Basic YWxpY2U6Y2FuYXJ5"}}} // alice:canary
	if c.serveWith(t.Context(), h); named != "alice" {
		t.Errorf("got %q", named)
	}
}

func TestServe_ReturnsTheHandlersResponse(t *testing.T) {
	h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", "2")
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(http.StatusEarlyHints)
		w.WriteHeader(http.StatusServiceUnavailable)
		w.WriteHeader(http.StatusTeapot)
		w.Header().Set("X-Late", "1")
		_, _ = io.WriteString(w, "{}")
	})
	a := (&restRequest{method: http.MethodGet, path: "/"}).serveWith(t.Context(), h)
	if a.status != http.StatusServiceUnavailable || string(a.body) != "{}" {
		t.Errorf("answer %d %q", a.status, a.body)
	}
	if a.header.Get("Retry-After") != "7" || a.header.Get("X-Late") != "" || a.header.Get("Content-Length") != "" {
		t.Errorf("headers %v", a.header)
	}
}

func TestServe_EmptyResponseHasStatus200(t *testing.T) {
	h := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	a := (&restRequest{method: http.MethodGet, path: "/"}).serveWith(t.Context(), h)
	if a.status != http.StatusOK || a.header.Get("Content-Type") == "" {
		t.Errorf("answer %+v", a)
	}
}

func TestServe_RejectsOversizedOrMalformedRequests(t *testing.T) {
	h := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the handler was called") })
	large := restRequest{method: http.MethodPost, path: "/", body: make([]byte, maxRequestBytes+1)}
	if a := large.serveWith(t.Context(), h); a.status != http.StatusRequestEntityTooLarge {
		t.Errorf("a body of %d bytes: %d", len(large.body), a.status)
	}
	odd := restRequest{method: "NO METHOD", path: "/"}
	if a := odd.serveWith(t.Context(), h); a.status != http.StatusBadRequest {
		t.Errorf("a method with a blank: %d", a.status)
	}
}

func TestServe_LimitsTheResponseSize(t *testing.T) {
	var failed error
	h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for chunk := make([]byte, 1<<20); failed == nil; {
			_, failed = w.Write(chunk)
		}
	})
	a := (&restRequest{method: http.MethodGet, path: "/"}).serveWith(t.Context(), h)
	if len(a.body) > maxResponseBytes {
		t.Errorf("answer of %d bytes", len(a.body))
	}
}

func TestHeadersToSet_IncludeContentTypeOnlyIfOrthancSetsNone(t *testing.T) {
	for _, c := range []struct {
		name        string
		status      int
		body        string
		typesErrors bool
		want        string
	}{
		{"told with the body", 200, "{}", false, ""},
		{"told with the body, newer Orthanc", 200, "{}", true, ""},
		{"an error", 404, "{}", false, "application/json"},
		{"an error, newer Orthanc calls it text/plain", 404, "{}", true, ""},
		{"an error without a body", 404, "", false, ""},
	} {
		a := restResponse{status: c.status, body: []byte(c.body), header: http.Header{"Content-Type": {"application/json"}, "Retry-After": {"7"}}}
		h := a.headersToSet(c.typesErrors)
		if h.Get("Content-Type") != c.want || h.Get("Retry-After") != "7" {
			t.Errorf("%s: %v", c.name, h)
		}
		if a.header.Get("Content-Type") == "" {
			t.Errorf("%s: the answer itself has lost its type", c.name)
		}
	}
}

// Given a status that it does not know, Orthanc logs an error and drops the connection. The
// replacement status must keep the meaning, the headers and the body.
func TestServe_MapsStatusesThatOrthancDoesNotSupport(t *testing.T) {
	for status, want := range map[int]int{
		429: 503, 495: 502, 421: 400, 428: 400, 431: 400, 451: 400, 499: 400, 508: 500, 511: 500, 599: 500,
		200: 200, 204: 204, 400: 400, 401: 401, 403: 403, 404: 404, 405: 405, 413: 413, 415: 415, 500: 500, 502: 502, 503: 503, 504: 504,
	} {
		c := restRequest{method: http.MethodPost, path: "/x"}
		got := c.serveWith(t.Context(), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "why")
		}))
		if got.status != want || string(got.body) != "why" || got.header.Get("Retry-After") != "1" {
			t.Errorf("%d becomes %d %q %v, want %d", status, got.status, got.body, got.header, want)
		}
	}
}
