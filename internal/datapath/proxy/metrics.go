package proxy

import (
	"net/http"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
)

// Metrics holds the Prometheus metrics of the data path. Create only one for each Registerer.
type Metrics struct {
	Replies *reply.Metrics // shared with the admin routes

	transfers       *prometheus.CounterVec
	remoteResponses *prometheus.CounterVec
	bytes           *prometheus.CounterVec
	replays         *prometheus.CounterVec
	delayed         *prometheus.CounterVec
	active          prometheus.Gauge
	failures        *prometheus.CounterVec
}

// NewMetrics creates the metrics and registers them with reg, unless reg is nil.
func NewMetrics(reg prometheus.Registerer) (*Metrics, error) {
	replies, err := reply.NewMetrics(reg)
	if err != nil {
		return nil, err
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	m := &Metrics{
		Replies:         replies,
		transfers:       counter("dicomweb_oauth_transfers_total", "Requests to archives, by result.", "server", "result"),
		remoteResponses: counter("dicomweb_oauth_remote_responses_total", "Responses from archives, by HTTP status. If a request was retried, only the last response counts.", "server", "status"),
		bytes:           counter("dicomweb_oauth_transfer_bytes_total", "Body bytes sent to and received from archives.", "server", "direction"),
		replays:         counter("dicomweb_oauth_replays_total", "Requests whose token the archive rejected, by the result of the retry.", "server", "result"),
		delayed:         counter("orthanc_oauth_transfers_delayed_total", "Requests that a busy archive rejected with 429 or 503, by their final result: accepted or refused.", "server", "result"),
		active:          prometheus.NewGauge(prometheus.GaugeOpts{Name: "dicomweb_oauth_transfers_active", Help: "Requests to archives that are in progress."}),
		failures:        counter("orthanc_oauth_transfer_failures_total", "Requests that failed because there was no token (token) or no usable response from the archive (archive).", "server", "half"),
	}
	if reg == nil {
		return m, nil
	}
	for _, c := range []prometheus.Collector{m.transfers, m.remoteResponses, m.bytes, m.replays, m.delayed, m.active, m.failures} {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// frequentSeries holds the series of one server that every successful request updates, so that they
// are not looked up by their labels each time. Like any series, each appears with its first use.
type frequentSeries struct {
	succeeded func() prometheus.Counter
	statusOK  func() prometheus.Counter
	received  func() prometheus.Counter
}

func (m *Metrics) frequentSeriesOf(server string) frequentSeries {
	lookUpOnce := func(counters *prometheus.CounterVec, label string) func() prometheus.Counter {
		return sync.OnceValue(func() prometheus.Counter { return counters.WithLabelValues(server, label) })
	}
	return frequentSeries{
		succeeded: lookUpOnce(m.transfers, string(problem.ResultOK)),
		statusOK:  lookUpOnce(m.remoteResponses, "200"),
		received:  lookUpOnce(m.bytes, "received"),
	}
}

// countResult counts a finished transfer by its result and by the archive's status.
func (m *Metrics) countResult(t *transfer) {
	if t.result == problem.ResultOK && t.remoteStatus == http.StatusOK {
		t.up.series.succeeded().Inc()
		t.up.series.statusOK().Inc()
		return
	}
	m.transfers.WithLabelValues(t.server, string(t.result)).Inc()
	if t.remoteStatus != 0 {
		m.remoteResponses.WithLabelValues(t.server, strconv.Itoa(t.remoteStatus)).Inc()
	}
}

// deleteServers removes all series of the given servers. It lists the series once, because DeletePartialMatch
// would scan them for each server. A transfer that is still running may create its series again when it ends.
func (m *Metrics) deleteServers(isRemoved map[string]bool) {
	for _, counters := range []*prometheus.CounterVec{m.transfers, m.remoteResponses, m.bytes, m.replays, m.delayed, m.failures} {
		registry := prometheus.NewRegistry()
		registry.MustRegister(counters)
		families, _ := registry.Gather() // The series of one vector cannot conflict.
		for _, family := range families {
			for _, series := range family.GetMetric() {
				labels := prometheus.Labels{}
				for _, label := range series.GetLabel() {
					labels[label.GetName()] = label.GetValue()
				}
				if isRemoved[labels["server"]] {
					counters.Delete(labels)
				}
			}
		}
	}
}
