// Package cachemetrics has the metrics that several layers of the token cache export, and registers
// their collectors.
package cachemetrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// The alerts about tokens read these gauges. A token manager exports them for Go programs. The plugin and
// the sidecar export them with the values of their own status.
var (
	validDesc   = newDesc("orthanc_oauth_token_valid", "1 if this instance has a valid token for the server, otherwise 0. It is also 0 before the first request.")
	expiryDesc  = newDesc("orthanc_oauth_token_expiry_seconds", "Seconds until the cached token expires; 0 if there is no token.")
	failingDesc = newDesc("orthanc_oauth_token_failing", "1 if the last token request failed, otherwise 0.")
)

func newDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"server"}, nil)
}

// DescribeToken sends the descriptions of the gauges about tokens.
func DescribeToken(ch chan<- *prometheus.Desc) {
	ch <- validDesc
	ch <- expiryDesc
	ch <- failingDesc
}

// CollectToken sends the gauges about the token of one server.
func CollectToken(ch chan<- prometheus.Metric, server string, isValid, isFailing bool, expiresIn time.Duration) {
	values := map[bool]float64{true: 1}
	ch <- prometheus.MustNewConstMetric(validDesc, prometheus.GaugeValue, values[isValid], server)
	ch <- prometheus.MustNewConstMetric(expiryDesc, prometheus.GaugeValue, float64(expiresIn/time.Second), server)
	ch <- prometheus.MustNewConstMetric(failingDesc, prometheus.GaugeValue, values[isFailing], server)
}
