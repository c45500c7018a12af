package reply

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics counts and times the HTTP requests of both the data path and the admin routes. Create
// only one for each Registerer.
type Metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewMetrics creates the metrics and registers them with reg, unless reg is nil.
func NewMetrics(reg prometheus.Registerer) (*Metrics, error) {
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dicomweb_oauth_http_requests_total", Help: "HTTP requests handled, both transfers and admin requests.",
		}, []string{"method", "endpoint", "status"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "dicomweb_oauth_http_request_duration_seconds",
			Help: "Duration of HTTP requests, both transfers and admin requests.",
			// The buckets range from an admin route to the upload of the largest study.
			Buckets: []float64{.001, .005, .025, .1, .5, 2, 10, 60, 300, 1800},
		}, []string{"method", "endpoint"}),
	}
	if reg == nil {
		return m, nil
	}
	return m, errors.Join(reg.Register(m.requests), reg.Register(m.duration))
}

// Count records one request. Endpoint is a label, so it must come from a small fixed set.
func (m *Metrics) Count(method, endpoint string, status int, took time.Duration) {
	method = knownMethod(method)
	m.requests.WithLabelValues(method, endpoint, strconv.Itoa(status)).Inc()
	m.duration.WithLabelValues(method, endpoint).Observe(took.Seconds())
}

// knownMethod bounds the values of the method label, because a caller can send any method.
func knownMethod(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions, http.MethodPatch:
		return method
	}
	return "other"
}

// Recorder is an http.ResponseWriter that records the status of the response.
type Recorder struct {
	http.ResponseWriter
	Status int // 0 until the final header has been written
}

// WriteHeader implements http.ResponseWriter.
func (r *Recorder) WriteHeader(status int) {
	if r.Status == 0 && status >= 200 { // Any number of 1xx responses may come first.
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

// recordStatus stores the status and disables content sniffing. Otherwise net/http would guess a
// missing Content-Type from the first bytes, and could label part of a study as text.
func (r *Recorder) recordStatus(status int) {
	r.Status = status
	if h := r.Header(); len(h["Content-Type"]) == 0 {
		h["Content-Type"] = nil
	}
}

// Unwrap returns the wrapped writer, for http.ResponseController.
func (r *Recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
