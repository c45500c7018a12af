package reply

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics counts the requests that were answered, whoever answered them. Make one
// per Registerer.
type Metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewMetrics registers the metrics; a nil Registerer keeps them to oneself.
func NewMetrics(reg prometheus.Registerer) (*Metrics, error) {
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dicomweb_oauth_http_requests_total", Help: "Requests answered.",
		}, []string{"method", "endpoint", "status"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "dicomweb_oauth_http_request_duration_seconds",
			Help: "How long requests took, transfers included.",
			// From an admin route to the longest study.
			Buckets: []float64{.001, .005, .025, .1, .5, 2, 10, 60, 300, 1800},
		}, []string{"method", "endpoint"}),
	}
	if reg == nil {
		return m, nil
	}
	return m, errors.Join(reg.Register(m.requests), reg.Register(m.duration))
}

// Count counts one request. Endpoint must be one of few.
func (m *Metrics) Count(method, endpoint string, status int, took time.Duration) {
	method = knownMethod(method)
	m.requests.WithLabelValues(method, endpoint, strconv.Itoa(status)).Inc()
	m.duration.WithLabelValues(method, endpoint).Observe(took.Seconds())
}

// knownMethod bounds the label: the method is the caller's free choice.
func knownMethod(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions, http.MethodPatch:
		return method
	}
	return "other"
}

// Recorder notes an answer's status.
type Recorder struct {
	http.ResponseWriter
	Status int // 0: nothing written
}

// WriteHeader implements http.ResponseWriter.
func (r *Recorder) WriteHeader(status int) {
	if r.Status == 0 && status >= 200 { // 1xx may come first, and repeatedly
		r.recordStatus(status)
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write implements io.Writer.
func (r *Recorder) Write(p []byte) (int, error) {
	if r.Status == 0 {
		r.recordStatus(http.StatusOK)
	}
	return r.ResponseWriter.Write(p)
}

// recordStatus notes the status. An answer without a type stays without one: net/http would
// guess it from the first bytes, and take a part of a study for text.
func (r *Recorder) recordStatus(status int) {
	r.Status = status
	if h := r.Header(); len(h["Content-Type"]) == 0 {
		h["Content-Type"] = nil
	}
}

// Unwrap serves http.ResponseController.
func (r *Recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
