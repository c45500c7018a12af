package node

import "github.com/prometheus/client_golang/prometheus"

// resilienceMetrics counts the retries and circuit breaker decisions of all servers' token requests, under
// the names that the Python plugin's dashboards use.
type resilienceMetrics struct {
	breakerState *prometheus.GaugeVec
	rejections   *prometheus.CounterVec
	retries      *prometheus.CounterVec
}

func newResilienceMetrics(reg prometheus.Registerer) resilienceMetrics {
	server := []string{"server"}
	m := resilienceMetrics{
		breakerState: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "dicomweb_oauth_circuit_breaker_state",
			Help: "Whether the circuit breaker has paused token requests after repeated failures: 0 closed (normal), 1 open (paused), 2 half-open (trying again).",
		}, server),
		rejections: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dicomweb_oauth_circuit_breaker_rejections_total",
			Help: "Token requests that were not sent because the circuit breaker had paused them after repeated failures.",
		}, server),
		retries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dicomweb_oauth_retry_attempts_total",
			Help: "Token requests that were retried after a temporary failure.",
		}, server),
	}
	reg.MustRegister(m.breakerState, m.rejections, m.retries)
	return m
}

// forget removes all series of a server.
func (m resilienceMetrics) forget(server string) {
	m.breakerState.DeleteLabelValues(server)
	m.rejections.DeleteLabelValues(server)
	m.retries.DeleteLabelValues(server)
}
