package proxy

import (
	"net/http"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// The series of successful requests are looked up only once for each configuration of a server.
// They must continue through a reload, disappear with their server, and start again with it.
func TestMetrics_FollowTheConfigurationOfAServer(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("[]")) })
	servers := []Upstream{(*r.proxy.upstreams.Load())["pacs"].Upstream}
	expectQueries := func(n float64) {
		t.Helper()
		r.waitForMetric(n, "transfers_total", "pacs", "ok")
		r.waitForMetric(n, "remote_responses_total", "pacs", "200")
		r.waitForMetric(2*n, "transfer_bytes_total", "pacs", "received")
	}

	r.get("/pacs/studies")
	expectQueries(1)

	must(t, r.proxy.SetUpstreams(servers))
	r.get("/pacs/studies")
	expectQueries(2)

	must(t, r.proxy.SetUpstreams(nil))
	expectQueries(0)

	must(t, r.proxy.SetUpstreams(servers))
	r.get("/pacs/studies")
	expectQueries(1)
}

func TestMetrics_RemovingServersKeepsTheSeriesOfOthers(t *testing.T) {
	m, err := NewMetrics(nil)
	must(t, err)
	all := []*prometheus.CounterVec{m.transfers, m.remoteResponses, m.bytes, m.replays, m.delayed, m.failures}
	for _, counters := range all {
		for _, server := range []string{"first", "kept", "second"} {
			counters.WithLabelValues(server, "first").Inc()
			counters.WithLabelValues(server, "other").Inc()
		}
	}
	m.deleteServers(map[string]bool{"first": true, "second": true})
	for _, counters := range all {
		wantEqual(t, "series of the server that stays", counters.DeletePartialMatch(prometheus.Labels{"server": "kept"}), 2)
		wantEqual(t, "series of removed servers", counters.DeletePartialMatch(prometheus.Labels{"server": "first"})+counters.DeletePartialMatch(prometheus.Labels{"server": "second"}), 0)
	}
}
