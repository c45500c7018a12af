package tokens

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/tokens/provider"
)

func TestMetrics_ExportTheKeyCountersBeforeTheFirstEvent(t *testing.T) {
	registry := prometheus.NewRegistry()
	metrics, err := newMetrics(registry, "gossip", nil)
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

func TestMetrics_GaugesOfTheTokenAlerts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, &fakeProvider{respond: func(n int) (provider.Response, error) {
			if n == 1 {
				return grantResponse("tok-1", time.Hour)
			}
			return refusalResponse(provider.Error{Code: provider.CodeCredentials})
		}})
		expect := func(when string, valid, failing, expiry float64) {
			t.Helper()
			families, err := proc.reg.Gather()
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]float64{}
			for _, family := range families {
				got[family.GetName()] = family.GetMetric()[0].GetGauge().GetValue()
			}
			for name, want := range map[string]float64{"valid": valid, "failing": failing, "expiry_seconds": expiry} {
				if value, ok := got["orthanc_oauth_token_"+name]; !ok || value != want {
					t.Errorf("%s, %s is %v, want %v", when, name, value, want)
				}
			}
		}
		expect("before the first request", 0, 0, 0)
		proc.mustToken()
		expect("with a token", 1, 0, 3540)
		time.Sleep(3500 * time.Second)
		proc.mustToken()
		synctest.Wait()
		expect("after a failed renewal", 1, 1, 40)
		rejectAll := mockTransport(func(*http.Request) *http.Response {
			return &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody}
		})
		if _, err := tokenSentTo(t, proc.source.Transport(rejectAll), "archive"); err != nil {
			t.Fatal(err)
		}
		expect("after a rejection", 0, 1, 40)
		time.Sleep(time.Minute)
		expect("after the expiry", 0, 1, 0)
	})
}
