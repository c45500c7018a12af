package node

import (
	"context"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/problem"
)

// statusCollector computes gauges from the node's status at scrape time. It adds no work to the
// request path.
type statusCollector struct{ node *Node }

func newGaugeDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

// The metrics of statusCollector.
var (
	tokenValid   = newGaugeDesc("orthanc_oauth_token_valid", "1 while this instance holds a token that can be used, else 0; also 0 before the first request.", "server")
	tokenExpires = newGaugeDesc("orthanc_oauth_token_expiry_seconds", "For how long the held token can still be used; 0 without one.", "server")
	tokenFailing = newGaugeDesc("orthanc_oauth_token_failing", "1 while the last attempt to get a token has failed, else 0.", "server")
	lastSuccess  = newGaugeDesc("orthanc_oauth_last_success_timestamp_seconds", "When the DICOMweb server last gave an answer that was neither a refusal nor a fault, as Unix time; 0 for never.", "server")
	archiveOK    = newGaugeDesc("orthanc_oauth_archive_ok", "0 while a DICOMweb server refuses requests, does not answer, or stores no images, else 1.", "server")
	configInfo   = newGaugeDesc("orthanc_oauth_config_fingerprint_info", "1; the fingerprint is the same on all instances of one version that are configured the same. Secrets are not in it.", "fingerprint")
	healthy      = newGaugeDesc("orthanc_oauth_healthy", "1 while the status of this instance is healthy, 0 while it names reasons why not.")
	buildInfo    = newGaugeDesc("orthanc_oauth_build_info", "1; what this instance runs.", "version", "goversion")
)

// Describe implements prometheus.Collector.
func (c statusCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{tokenValid, tokenExpires, tokenFailing, lastSuccess, archiveOK, configInfo, healthy, buildInfo} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c statusCollector) Collect(ch chan<- prometheus.Metric) {
	emit := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	state := c.node.currentState()
	emit(configInfo, 1, state.conf.Fingerprint())
	status, servers := c.node.statusWithServers(context.Background())
	emit(healthy, boolToFloat(status.Status == admin.Healthy))
	emit(buildInfo, 1, Version, runtime.Version())
	for _, s := range servers {
		emit(tokenValid, boolToFloat(s.TokenValid), s.Name)
		emit(tokenExpires, float64(s.ExpiresIn), s.Name)
		emit(tokenFailing, boolToFloat(s.LastErrorCode != ""), s.Name)
		emit(archiveOK, boolToFloat(s.Problem == nil || s.Problem.Side != problem.SideArchive), s.Name)
		var last float64
		if at := c.node.proxy.Record(s.Name).LastSuccessAt; !at.IsZero() {
			last = float64(at.UnixMilli()) / 1e3
		}
		emit(lastSuccess, last, s.Name)
	}
}

func boolToFloat(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
