package tokens

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestMetrics_ExportTheKeyCountersBeforeTheFirstEvent(t *testing.T) {
	registry := prometheus.NewRegistry()
	metrics, err := newMetrics(registry, "gossip", prometheus.NewGauge(prometheus.GaugeOpts{Name: "extra"}))
	if err != nil {
		t.Fatal(err)
	}
	metrics.forServer("pacs")
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	isZero := map[string]bool{}
	for _, family := range families {
		isZero[family.GetName()] = family.GetMetric()[0].GetCounter().GetValue() == 0
	}
	for _, name := range []string{"cache_hits", "cache_misses", "cache_errors", "token_acquisitions"} {
		if !isZero["orthanc_oauth_"+name+"_total"] {
			t.Errorf("%s does not start at 0", name)
		}
	}
}
