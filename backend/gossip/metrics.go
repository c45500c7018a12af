package gossip

import (
	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/cachemetrics"
)

// metrics holds the package's Prometheus counters. Label values are operations and statuses of the
// protocol, never a key, a token or an address.
type metrics struct {
	acquired     *prometheus.CounterVec
	peerRequests *prometheus.CounterVec
	lastResort   prometheus.Counter
	waits        prometheus.Counter
	suspected    prometheus.Counter
	rejected     prometheus.Counter
	pushesLost   prometheus.Counter
	unregister   func()
}

func newMetrics(reg prometheus.Registerer) (m *metrics, err error) {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "orthanc_oauth", Subsystem: "gossip", Name: name, Help: help})
	}
	vec := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: "orthanc_oauth", Subsystem: "gossip", Name: name, Help: help}, labels)
	}
	m = &metrics{
		acquired:     vec("acquisitions_led_total", "Token requests that this instance made on behalf of the fleet, by result.", "result"),
		peerRequests: vec("peer_requests_total", "Requests to peers, by operation and response.", "operation", "answer"),
		lastResort:   counter("last_resort_total", "Times this instance requested a token itself because the instances that normally do so for the fleet could not."),
		waits:        counter("waits_total", "Times this instance waited for a token request that another instance had already started."),
		suspected:    counter("suspects_total", "Times a peer did not respond and the next peer was tried."),
		rejected:     counter("messages_rejected_total", "Messages from peers that this instance ignored because they were invalid or failed authentication. Normally 0; if it keeps rising, check that all instances run the same version."),
		pushesLost:   counter("pushes_lost_total", "Times a new token could not be sent to a peer in three attempts. The peer fetches the token later."),
	}
	m.unregister, err = cachemetrics.Register(reg, m.acquired, m.peerRequests, m.lastResort, m.waits, m.suspected, m.rejected, m.pushesLost)
	return m, err
}
