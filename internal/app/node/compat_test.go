package node

import (
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/testkit/compattest"
)

func TestPromise_MetricsAndAlerts(t *testing.T) {
	var metrics, alerts []string
	for _, backend := range []string{config.BackendMemory, config.BackendRedis, config.BackendGossip} {
		for _, m := range registeredMetrics(t, backend) {
			metrics = append(metrics, strings.TrimSpace(backend+": "+m.name+" "+strings.ReplaceAll(m.labels, "`", "")))
		}
	}
	for _, found := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(readTextFile(t, alertRules), -1) {
		alerts = append(alerts, found[1])
	}
	compattest.CheckOffered(t, "metric", metrics)
	compattest.CheckOffered(t, "alert", alerts)
}
