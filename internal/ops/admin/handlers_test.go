package admin

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

func fakeFailures(server string) (Failures, error) {
	if server != "" && server != "my pacs" {
		return Failures{}, ErrUnknownServer
	}
	return Failures{Failures: []transfers.Failure{{Server: "my pacs", Cause: "the archive is down"}}, Total: map[string]int64{"my pacs": 1}}, nil
}

func TestFailures_InvalidRequestsAreExplained(t *testing.T) {
	h := newTestHandler(t, nil)
	for _, c := range []struct {
		method, query string
		status        int
		wantText      string
	}{
		{"GET", "", 200, "the archive is down"},
		{"GET", "?server=my%20pacs", 200, "the archive is down"},
		{"GET", "?server=my+pacs&token=of-another-plugin", 200, "the archive is down"},
		{"HEAD", "", 200, ""},
		{"GET", "?server=%1b[2J", 404, "no server of this name"},
		{"GET", "?server=" + strings.Repeat("x", 1<<20), 404, "no server of this name"},
		{"GET", "?server=a&server=b", 400, "names more than one server"},
		{"GET", "?server=%zz", 400, "malformed"},
		{"GET", "?server=a;b", 400, "malformed"},
		{"POST", "", 405, "accepts only GET and HEAD"},
		{"DELETE", "?server=my%20pacs", 405, "accepts only GET and HEAD"},
		{"BREW", "", 405, "accepts only GET and HEAD"},
		{"GET", "/x", 404, "no such route"},
	} {
		w := serveRequest(t, h, c.method, "/dicomweb-oauth/failures"+c.query, "")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.wantText) {
			t.Errorf("%s %.40s: %d %.300s", c.method, c.query, w.Code, w.Body)
		}
		if w.Code >= http.StatusBadRequest {
			parseErrorBody(t, w.Body.String())
		}
	}
}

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
	guarded := newTestHandler(t, func(c *Config) { c.Auth = newTestAuthenticator(t) })
	wantEqual(t, "guarded", serveRequest(t, guarded, http.MethodGet, "/dicomweb-oauth/ui/page.js", "").Code, 401)
}

func TestStatus_QuietAlwaysResponds200(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Status = func(context.Context) diagnosis.Status { return diagnosis.Status{Status: diagnosis.Unhealthy} }
	})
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

func TestResend_SelectsTheServerOrJobInTheURL(t *testing.T) {
	for target, expected := range map[string]struct {
		status   int
		selected *pathSelection
	}{
		"resend":                     {200, &pathSelection{}},
		"servers/my%20pacs/resend":   {200, &pathSelection{server: "my pacs"}},
		"jobs/7f2d/resend":           {200, &pathSelection{job: "7f2d"}},
		"resend?server=my+pacs":      {200, &pathSelection{server: "my pacs"}},
		"resend?job=7f2d":            {200, &pathSelection{job: "7f2d"}},
		"servers/a/resend?server=b":  {200, &pathSelection{server: "a"}},
		"servers/unknown/resend":     {404, nil},
		"jobs/unknown/resend":        {404, &pathSelection{job: "unknown"}},
		"servers//resend":            {404, nil},
		"jobs//resend":               {404, nil},
		"servers/a/b/resend":         {404, nil},
		"jobs/7f2d/invalidate":       {404, nil},
		"servers/a/jobs/7f2d/resend": {404, nil},
	} {
		var selected *pathSelection
		h := newTestHandler(t, func(c *Config) {
			c.Backlog = &fakeBacklog{act: func(s resend.Selection) (resend.Selected, error) {
				selected = &pathSelection{s.Server, s.Job}
				if s.Job == "unknown" {
					return resend.Selected{}, resend.ErrNoMatch
				}
				return resend.Selected{Studies: 1}, nil
			}}
		})
		wantEqual(t, target, serveRequest(t, h, http.MethodPost, routePrefix+target, "").Code, expected.status)
		if (selected == nil) != (expected.selected == nil) || selected != nil && *selected != *expected.selected {
			t.Errorf("%s selected %+v, want %+v", target, selected, expected.selected)
		}
	}
}

// The commands tell an idle plugin from a missing one by this kind.
func TestIdle_NamesItsKindForAnUnknownRoute(t *testing.T) {
	body := serveRequest(t, NewIdle("1", "off"), http.MethodGet, "/dicomweb-oauth/unsent", "").Body.String()
	if !regexp.MustCompile(`"kind":\s*"idle"`).MatchString(body) {
		t.Errorf("the response is %s", body)
	}
}
