package admin

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/transfers"
)

func TestPage_IsFoundBehindAnyPath(t *testing.T) {
	h := testAdmin(t, nil)
	w := ask(t, h, http.MethodGet, "/dicomweb-oauth/ui/?token=x", "")
	want(t, "page", w.Code, 200)
	if !strings.Contains(w.Body.String(), `src="page.js?token=x"`) {
		t.Errorf("%s", w.Body)
	}
	for _, file := range []string{"index.html", "page.js", "page.css", "icon.svg"} {
		want(t, file, ask(t, h, http.MethodGet, "/dicomweb-oauth/ui/"+file, "").Code, 200)
	}
	for query, location := range map[string]string{
		"ui": "ui/index.html", "ui?token=a%26b": "ui/index.html?token=a%26b", "ui/ui/index.html?x": "../index.html?x",
	} {
		w = ask(t, h, http.MethodGet, "/dicomweb-oauth/"+query, "")
		want(t, query, w.Code, 307)
		want(t, "Location", w.Header().Get("Location"), location)
	}
	for target, code := range map[string]int{"/dicomweb-oauth/ui/../status": 404, "/dicomweb-oauth/uipage.js": 404, "/plugins/oauth/ui": 404} {
		want(t, target, ask(t, h, http.MethodGet, target, "").Code, code)
	}
	want(t, "POST", ask(t, h, http.MethodPost, "/dicomweb-oauth/ui/", "").Code, 405)
	want(t, "HEAD", ask(t, h, http.MethodHead, "/dicomweb-oauth/ui/", "").Body.Len(), 0)
	want(t, "idle", ask(t, NewIdle("1", "off"), http.MethodGet, "/dicomweb-oauth/ui/", "").Code, 404)
	guarded := testAdmin(t, func(c *Config) { c.Operators = operators(t) })
	want(t, "guarded", ask(t, guarded, http.MethodGet, "/dicomweb-oauth/ui/page.js", "").Code, 401)
}

func TestStatus_QuietIsFor200(t *testing.T) {
	h := testAdmin(t, func(c *Config) { c.Status = func(context.Context) Status { return Status{Status: Unhealthy} } })
	w := ask(t, h, http.MethodGet, "/dicomweb-oauth/status?quiet", "")
	want(t, "quiet", w.Code, 200)
	want[any](t, "status", dataOf(t, w)["status"], "unhealthy")
}

func TestFailures_LastLimits(t *testing.T) {
	h := testAdmin(t, func(c *Config) {
		c.Failures = func(string) (Failures, error) { return Failures{Failures: make([]transfers.Failure, 3)}, nil }
	})
	for query, n := range map[string]int{"": 3, "?last=2": 2, "?last=9": 3, "?last=0": 0} {
		list, _ := dataOf(t, ask(t, h, http.MethodGet, "/dicomweb-oauth/failures"+query, ""))["failures"].([]any)
		want(t, query, len(list), n)
	}
	for _, query := range []string{"?last=-1", "?last=x", "?last="} {
		want(t, query, ask(t, h, http.MethodGet, "/dicomweb-oauth/failures"+query, "").Code, 400)
	}
}
