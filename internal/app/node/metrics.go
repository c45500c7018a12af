package node

import (
	"context"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/cachemetrics"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

// statusCollector computes gauges from the node's status at scrape time. It adds no work to the
// request path.
type statusCollector struct{ node *Node }

func newGaugeDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

// The metrics of statusCollector.
var (
	lastSuccess = newGaugeDesc("orthanc_oauth_last_success_timestamp_seconds", "Unix time of the last successful transfer to or from the archive; 0 if there has been none.", "server")
	archiveOK   = newGaugeDesc("orthanc_oauth_archive_ok", "0 if the archive rejects requests, does not respond or does not store uploads, or if the instance cannot buffer them, otherwise 1.", "server")
	sendingOK   = newGaugeDesc("orthanc_oauth_sending_ok", "0 if images do not reach the server, for any reason, otherwise 1.", "server")
	configInfo  = newGaugeDesc("orthanc_oauth_config_fingerprint_info", "Always 1. Compare the fingerprint label between instances: it differs if their versions or settings differ. Secrets are not compared.", "fingerprint")
	healthy     = newGaugeDesc("orthanc_oauth_healthy", "1 if the status of this instance is healthy, 0 if it is degraded or unhealthy.")
	buildInfo   = newGaugeDesc("orthanc_oauth_build_info", "Always 1. The labels give the versions of orthanc-oauth and Go.", "version", "goversion")

	credentialExpiry = newGaugeDesc("orthanc_oauth_credential_expiry_timestamp_seconds", "Unix time at which a client secret or certificate expires. Only credentials with a known date appear.", "server", "kind")

	forwardOK     = newGaugeDesc("orthanc_oauth_forward_ok", "0 if forwarding cannot work, may skip images or is overdue by 15 minutes, otherwise 1. Only servers with Forward appear.", "server")
	forwardQueued = newGaugeDesc("orthanc_oauth_forward_queued_instances", "DICOM instances that are queued for a server with Forward.", "server")
	forwardOldest = newGaugeDesc("orthanc_oauth_forward_oldest_age_seconds", "Seconds since the oldest queued DICOM instance arrived; 0 if there is none.", "server")

	forwardDeleted = prometheus.NewDesc("orthanc_oauth_forward_deleted_instances_total", "New DICOM instances that were deleted before they were due, and so were not forwarded.", []string{"server"}, nil)
	rulesLeftOut   = prometheus.NewDesc("orthanc_oauth_rules_left_out_studies_total", "New studies that Match or Exclude have kept from being forwarded. Only servers with rules appear.", []string{"server"}, nil)

	unsentStudies   = newGaugeDesc("orthanc_oauth_unsent_studies", "Studies that the archive has not confirmed, by state: waiting, held, unchecked or lost.", "server", "state")
	unsentInstances = newGaugeDesc("orthanc_oauth_unsent_instances", "DICOM instances that the archive has not confirmed, by state.", "server", "state")
	unsentOldest    = newGaugeDesc("orthanc_oauth_unsent_oldest_age_seconds", "Seconds since the first failure of the oldest unsent study, by state; 0 if there is none.", "server", "state")
	resendOK        = newGaugeDesc("orthanc_oauth_resend_ok", "0 if a part of resending keeps failing, or the list of unsent studies cannot be stored, otherwise 1.")
)

// Describe implements prometheus.Collector.
func (c statusCollector) Describe(ch chan<- *prometheus.Desc) {
	cachemetrics.DescribeToken(ch)
	for _, d := range []*prometheus.Desc{
		lastSuccess, archiveOK, sendingOK, configInfo, healthy, buildInfo,
		forwardOK, forwardQueued, forwardOldest, forwardDeleted, rulesLeftOut,
		credentialExpiry, unsentStudies, unsentInstances, unsentOldest, resendOK,
	} {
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
	assessment := c.node.assess(context.Background())
	status := c.node.statusOf(assessment)
	emit(healthy, boolToFloat(status.Status.IsFine()))
	emit(buildInfo, 1, Version, runtime.Version())
	for _, s := range assessment.Servers {
		cachemetrics.CollectToken(ch, s.Name, s.TokenValid, s.LastErrorCode != "", time.Duration(s.ExpiresIn)*time.Second)
		emit(archiveOK, boolToFloat(s.IsArchiveOK()), s.Name)
		emit(sendingOK, boolToFloat(!s.State.StopsImages()), s.Name)
		var last float64
		if at := c.node.proxy.Record(s.Name).LastSuccessAt; !at.IsZero() {
			last = float64(at.UnixMilli()) / 1e3
		}
		emit(lastSuccess, last, s.Name)
		if f := s.Forward; f != nil {
			emit(forwardOK, boolToFloat(f.Problem == ""), s.Name)
			emit(forwardQueued, float64(f.Instances), s.Name)
			emit(forwardOldest, float64(f.OldestSeconds), s.Name)
			ch <- prometheus.MustNewConstMetric(forwardDeleted, prometheus.CounterValue, float64(f.DeletedInstances), s.Name)
		}
		if s.Rules != nil {
			ch <- prometheus.MustNewConstMetric(rulesLeftOut, prometheus.CounterValue, float64(s.Rules.LeftOutStudies), s.Name)
		}
		for _, e := range s.CredentialExpiries {
			emit(credentialExpiry, float64(e.Expires.Unix()), s.Name, e.Kind)
		}
	}
	backlog := assessment.Backlog
	if c.node.backlog != nil {
		emit(resendOK, boolToFloat(backlog.Fault == nil))
	}
	for name, server := range backlog.Servers {
		for state, counts := range map[resend.State]resend.Counts{
			resend.StateWaiting: server.Waiting, resend.StateHeld: server.Held, resend.StateLost: server.Lost, resend.StateUnchecked: server.Unchecked,
		} {
			emit(unsentStudies, float64(counts.Studies), name, string(state))
			emit(unsentInstances, float64(counts.Instances), name, string(state))
			emit(unsentOldest, float64(diagnosis.CountsOf(counts).OldestSeconds), name, string(state))
		}
	}
}

func boolToFloat(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
