package httpserver

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestServer_NamesTheLimitThatAHeaderExceeds(t *testing.T) {
	long := strings.Repeat("x", maxHeaderBytes+5000)
	for name, c := range map[string]struct {
		request, limit string
		isReported     bool
	}{
		"query":          {rawRequest("GET", "/pacs/studies?"+long, authHeader), "path and query exceed the limit of 24 KiB", true},
		"field":          {rawRequest("GET", "/pacs/studies", "X: "+long+"\r\n"+authHeader), "exceeds the limit of 24 KiB", true},
		"lines":          {rawRequest("GET", "/pacs/studies", authHeader+strings.Repeat("A: b\r\n", maxHeaderLines)), "limit of 128 lines", true},
		"no credentials": {rawRequest("GET", "/pacs/studies?"+long, ""), "limit of 24 KiB", false},
	} {
		reported := make(chan string, 1)
		cfg := Config{OnOversized: func(r *http.Request, limit string) {
			reported <- r.Method + " " + r.URL.String() + " " + r.Header.Get("Authorization") + ": " + limit
		}}
		withTestServer(t, cfg, func(t *testing.T, w *testServer) {
			response, _ := io.ReadAll(w.dial(hostA, c.request))
			if !strings.HasPrefix(string(response), "HTTP/1.1 431 ") || !strings.HasSuffix(string(response), c.limit+"\n") {
				t.Errorf("%s: the response is %q", name, response)
			}
		})
		close(reported)
		if got := <-reported; (strings.HasPrefix(got, "GET /pacs/studies right: ") && strings.HasSuffix(got, c.limit)) != c.isReported || !c.isReported && got != "" {
			t.Errorf("%s: reported %q", name, got)
		}
	}
}

func TestServer_AcceptsAHeaderAtTheLimit(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		padding := strings.Repeat("x", maxHeaderBytes-len(rawRequest("GET", "/?", authHeader)))
		if status, _ := readResponse(t, w.dial(hostA, rawRequest("GET", "/?"+padding, authHeader))); status != http.StatusOK {
			t.Errorf("status %d", status)
		}
	})
}
