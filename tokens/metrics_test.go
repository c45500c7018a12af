package tokens

import (
	"maps"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/oauth2"

	"orthanc-oauth/backend"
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

// seriesOf returns the values of a server's series. Series with the same name are added up.
func seriesOf(t *testing.T, registry *prometheus.Registry, server string) map[string]float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				if label.GetName() == "server" && label.GetValue() == server {
					values[family.GetName()] += series.GetGauge().GetValue() + series.GetCounter().GetValue()
				}
			}
		}
	}
	return values
}

func TestMetrics_ARejectedTokenThatTheProviderRepeats(t *testing.T) {
	type state struct{ isAccepted, isValid, isFailing bool }
	healthy := state{isAccepted: true, isValid: true}
	failing := state{isFailing: true}
	type expectFunc func(when, server string, want state)
	for name, test := range map[string]func(archive, other *fakeServer, expect expectFunc){
		"revoked": func(archive, other *fakeServer, expect expectFunc) {
			archive.get()
			expect("after the first rejection", "archive", failing)
			archive.upload()
			time.Sleep(20 * time.Minute)
			expect("long after the second", "archive", failing)
			other.expectSuccess("tok-1")
			expect("after another server has accepted it", "archive", failing)
			expect("meanwhile", "other", healthy)
			archive.acceptOnly("tok-1")
			archive.expectSuccess("tok-1")
			expect("after a request has succeeded", "archive", healthy)
		},
		"revoked, and then expired": func(archive, _ *fakeServer, expect expectFunc) {
			archive.get()
			archive.get()
			time.Sleep(time.Hour)
			expect("when the provider must issue another", "archive", state{})
		},
		"a stray 401 on a busy site": func(archive, _ *fakeServer, expect expectFunc) {
			archive.get()
			archive.acceptOnly("tok-1")
			archive.expectSuccess("tok-1")
			expect("after the next request", "archive", healthy)
		},
		"a stray 401 on a quiet site": func(archive, _ *fakeServer, expect expectFunc) {
			archive.upload()
			time.Sleep(50 * time.Second) // The alert fires after a minute.
			expect("without a further request", "archive", state{isValid: true})
			archive.upload()
			expect("after a second rejection", "archive", failing)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cached := oauth2.StaticTokenSource(&oauth2.Token{AccessToken: "tok-1", Expiry: time.Now().Add(time.Hour)})
				proc := newTestProcess(t, provider.FromTokenSource(cached))
				archive := proc.addServer("archive")
				other := proc.addServer("other")
				archive.warmUp("tok-1")
				archive.rejectWith(http.StatusUnauthorized)
				test(archive, other, func(when, server string, want state) {
					t.Helper()
					source, _ := proc.manager.Source(server)
					series := seriesOf(t, proc.reg, server)
					got := state{source.Status().Accepted, series["orthanc_oauth_token_valid"] == 1, series["orthanc_oauth_token_failing"] == 1}
					if got != want {
						t.Errorf("%s, %s has %+v, want %+v", when, server, got, want)
					}
				})
			})
		})
	}
}

// The second member gets no replacement of its own, because the first has started the cooldown.
func TestMetrics_EachMemberReportsARepeatedTokenThatItsServerRejects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		join := newGossipFleet(t)
		for member := range 2 {
			registry := prometheus.NewRegistry()
			m := mustOpen(t, Config{Backend: join(), Registerer: registry}, accountServer("archive", "revoked"))
			archive := &fakeServer{Source: m.Sources()[0], t: t, url: "https://archive.example"}
			archive.rejectWith(http.StatusUnauthorized)
			archive.get()
			archive.get()
			if series := seriesOf(t, registry, "archive"); series["orthanc_oauth_token_failing"] != 1 || series["orthanc_oauth_token_valid"] != 0 {
				t.Errorf("member %d has %v", member, series)
			}
		}
	})
}

// A provider that issues new tokens is not at fault if the server rejects them all.
func TestMetrics_ARejectedNewTokenIsNotFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		archive := proc.addServer("archive")
		archive.warmUp("tok-1")
		archive.rejectWith(http.StatusUnauthorized)
		archive.get()
		archive.get()
		if series := seriesOf(t, proc.reg, "archive"); series["orthanc_oauth_token_failing"] != 0 {
			t.Errorf("the series are %v", series)
		}
	})
}

func TestMetrics_DeleteServerRemovesAllItsSeriesAndNoOthers(t *testing.T) {
	registry := prometheus.NewRegistry()
	metrics, err := newMetrics(registry, "gossip", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // A server can come back after its removal.
		for _, server := range []string{"removed", "kept"} {
			metrics.forServer(server).countHit()
			metrics.countAdopted(server, backend.FromPeer)
			metrics.countAdopted(server, backend.FromRedis)
			metrics.countAcquisition(server, time.Second, nil)
			metrics.countAcquisition(server, time.Second, &provider.Error{Code: provider.CodeScope})
			metrics.countFailure(server, "OWN-001") // A program's own Account may use any code.
		}
		before := seriesOf(t, registry, "kept")
		metrics.deleteServer("removed")
		if left := seriesOf(t, registry, "removed"); len(left) > 0 || len(metrics.errorCodes) != 1 {
			t.Errorf("%v and the codes %v are left", left, metrics.errorCodes)
		}
		if after := seriesOf(t, registry, "kept"); !maps.Equal(before, after) {
			t.Errorf("the series of another server have changed from %v to %v", before, after)
		}
	}
}
