package proxy

import (
	"net/http"
	"strings"
	"testing"
)

func TestRequestID_AppearsInResponseLogAndFailure(t *testing.T) {
	const given = "4bf92f3577b34da6a3ce929d0e0e4736"
	r := newFixture(t, respondWith(http.StatusForbidden))
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Set("X-Request-Id", given)
	_, body := r.do(req)
	wantEqual[any](t, "in the answer", parseErrorBody(t, body).Details["request_id"], given)
	r.waitForMetric(1, "transfers_total", "pacs", "refused")
	if log := r.log.String(); !strings.Contains(log, "request="+given) {
		t.Errorf("log: %s", log)
	}
	last, _, _ := r.proxy.Failures("")
	wantEqual(t, "remembered", last[0].RequestID, given)

	req.Header.Set("X-Request-Id", "DOE^JOHN")
	_, body = r.do(req)
	if made, _ := parseErrorBody(t, body).Details["request_id"].(string); len(made) != 16 || strings.Contains(r.log.String(), "DOE") {
		t.Errorf("made %q, log %s", made, r.log)
	}
}

func TestRequestID_IsSentToTheArchiveIfConfigured(t *testing.T) {
	for _, send := range []bool{false, true} {
		seen := make(chan string, 2)
		r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
			seen <- req.Header.Get("X-Request-Id")
			w.WriteHeader(http.StatusInternalServerError)
		})
		up := (*r.proxy.upstreams.Load())["pacs"].Upstream
		up.SendRequestID = send
		must(t, r.proxy.SetUpstreams([]Upstream{up}))
		r.get("/pacs/studies")
		r.waitForMetric(1, "transfers_total", "pacs", "remote_error")
		last, _, _ := r.proxy.Failures("pacs")
		wanted := ""
		if send {
			wanted = last[0].RequestID
		}
		wantEqual(t, "at the archive", <-seen, wanted)
	}
}
