package admin

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/transfers"
)

func TestPage_IsFoundBehindAnyPath(t *testing.T) {
	h := newTestHandler(t, nil)
	w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/ui/?token=x", "")
	wantEqual(t, "page", w.Code, 200)
	if !strings.Contains(w.Body.String(), `src="page.js?token=x"`) {
		t.Errorf("%s", w.Body)
	}
	for _, file := range []string{"index.html", "page.js", "page.css", "icon.svg"} {
		wantEqual(t, file, serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/ui/"+file, "").Code, 200)
	}
	for query, location := range map[string]string{
		"ui": "ui/index.html", "ui?token=a%26b": "ui/index.html?token=a%26b", "ui/ui/index.html?x": "../index.html?x",
	} {
		w = serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/"+query, "")
		wantEqual(t, query, w.Code, 307)
		wantEqual(t, "Location", w.Header().Get("Location"), location)
	}
	for target, code := range map[string]int{"/dicomweb-oauth/ui/../status": 404, "/dicomweb-oauth/uipage.js": 404, "/plugins/oauth/ui": 404} {
		wantEqual(t, target, serveRequest(t, h, http.MethodGet, target, "").Code, code)
	}
	wantEqual(t, "POST", serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/ui/", "").Code, 405)
	wantEqual(t, "HEAD", serveRequest(t, h, http.MethodHead, "/dicomweb-oauth/ui/", "").Body.Len(), 0)
	wantEqual(t, "idle", serveRequest(t, NewIdle("1", "off"), http.MethodGet, "/dicomweb-oauth/ui/", "").Code, 404)
	guarded := newTestHandler(t, func(c *Config) { c.Operators = newTestAuthenticator(t) })
	wantEqual(t, "guarded", serveRequest(t, guarded, http.MethodGet, "/dicomweb-oauth/ui/page.js", "").Code, 401)
}

func TestStatus_QuietAlwaysResponds200(t *testing.T) {
	h := newTestHandler(t, func(c *Config) { c.Status = func(context.Context) Status { return Status{Status: Unhealthy} } })
	w := serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/status?quiet", "")
	wantEqual(t, "quiet", w.Code, 200)
	wantEqual[any](t, "status", dataOf(t, w)["status"], "unhealthy")
}

func TestFailures_LastParameterLimitsTheList(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Failures = func(string) (Failures, error) { return Failures{Failures: make([]transfers.Failure, 3)}, nil }
	})
	for query, n := range map[string]int{"": 3, "?last=2": 2, "?last=9": 3, "?last=0": 0} {
		list, _ := dataOf(t, serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/failures"+query, ""))["failures"].([]any)
		wantEqual(t, query, len(list), n)
	}
	for _, query := range []string{"?last=-1", "?last=x", "?last="} {
		wantEqual(t, query, serveRequest(t, h, http.MethodGet, "/dicomweb-oauth/failures"+query, "").Code, 400)
	}
}
