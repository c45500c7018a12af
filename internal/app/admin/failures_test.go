package admin

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/transfers"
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
		says          string
	}{
		{"GET", "", 200, "the archive is down"},
		{"GET", "?server=my%20pacs", 200, "the archive is down"},
		{"GET", "?server=my+pacs&token=of-another-plugin", 200, "the archive is down"},
		{"HEAD", "", 200, ""},
		{"GET", "?server=%1b[2J", 404, "no server of this name"},
		{"GET", "?server=" + strings.Repeat("x", 1<<20), 404, "no server of this name"},
		{"GET", "?server=a&server=b", 400, "names two servers"},
		{"GET", "?server=%zz", 400, "malformed"},
		{"GET", "?server=a;b", 400, "malformed"},
		{"POST", "", 405, "answers GET and HEAD only"},
		{"DELETE", "?server=my%20pacs", 405, "answers GET and HEAD only"},
		{"BREW", "", 405, "answers GET and HEAD only"},
		{"GET", "/x", 404, "no such route"},
	} {
		w := serveRequest(t, h, c.method, "/dicomweb-oauth/failures"+c.query, "")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.says) {
			t.Errorf("%s %.40s: %d %.300s", c.method, c.query, w.Code, w.Body)
		}
		if w.Code >= http.StatusBadRequest {
			parseErrorBody(t, w.Body.String())
		}
	}
}
