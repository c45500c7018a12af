package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// metricValue returns the value of a metric from the metrics route.
func metricValue(n *Node, metric string) (float64, error) {
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/dicomweb-oauth/metrics", nil))
	found := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(metric) + ` (\S+)$`).FindStringSubmatch(rec.Body.String())
	if found == nil {
		return 0, errors.New("no " + metric)
	}
	return strconv.ParseFloat(found[1], 64)
}

// waitForMetric waits until a metric is between low and high. Waiting is necessary because a
// response arrives before it is recorded.
func waitForMetric(t *testing.T, n *Node, metric string, low, high float64) {
	t.Helper()
	eventually(t, func() error {
		if got, err := metricValue(n, metric); err != nil || got < low || got > high {
			return fmt.Errorf("%s is %v, want %v to %v: %w", metric, got, low, high, err)
		}
		return nil
	})
}

func TestMetrics_FollowTokensAndTransfers(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, _ := startNode(t, w.configSection(secretFile(t, oldSecret), nil))
	const valid, expires, failing = `orthanc_oauth_token_valid{server="pacs"}`, `orthanc_oauth_token_expiry_seconds{server="pacs"}`, `orthanc_oauth_token_failing{server="pacs"}`
	const last = `orthanc_oauth_last_success_timestamp_seconds{server="pacs"}`
	for _, metric := range []string{valid, expires, failing, last} {
		waitForMetric(t, n, metric, 0, 0)
	}
	waitForMetric(t, n, `orthanc_oauth_config_fingerprint_info{fingerprint="`+n.currentState().conf.Fingerprint()+`"}`, 1, 1)
	began := float64(time.Now().UnixMilli()) / 1e3
	if rec := queryStudies(n); rec.Code != http.StatusOK {
		t.Fatalf("%d %s", rec.Code, rec.Body)
	}
	waitForMetric(t, n, valid, 1, 1)
	waitForMetric(t, n, expires, 3000, 3600)
	waitForMetric(t, n, last, began, began+60)

	w.idp.Always(idptest.Response{Kind: idptest.Refuse, Status: 401, Error: "invalid_client"})
	if _, err := n.invalidateToken(t.Context(), "pacs"); err == nil {
		t.Fatal("a token after all")
	}
	waitForMetric(t, n, valid, 0, 0)
	waitForMetric(t, n, failing, 1, 1)
	queryStudies(n)
	waitForMetric(t, n, `orthanc_oauth_transfer_failures_total{half="token",server="pacs"}`, 1, 1)
}

func TestGauges_CountServersWithoutAToken(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, _ := startNode(t, w.configSection(secretFile(t, oldSecret), nil))
	expect := func(want map[string]float64) {
		t.Helper()
		got := n.Gauges()
		for name, value := range want {
			if got["orthanc_oauth_"+name] != value {
				t.Errorf("%s: %v, want %v", name, got["orthanc_oauth_"+name], value)
			}
		}
	}
	expect(map[string]float64{"servers": 1, "servers_without_token": 1, "first_expiry_seconds": 0, "failures": 0, "members": 1})
	queryStudies(n)
	expect(map[string]float64{"valid_tokens": 1, "servers_without_token": 0, "acquisitions": 1, "failures": 0})
	if left := n.Gauges()["orthanc_oauth_first_expiry_seconds"]; left < 3000 || left > 3600 {
		t.Errorf("%v s until the token ends", left)
	}
	w.idp.Always(idptest.Response{Kind: idptest.Refuse, Status: 401, Error: "invalid_client"})
	if _, err := n.invalidateToken(t.Context(), "pacs"); err == nil {
		t.Fatal("a token after all")
	}
	queryStudies(n)
	expect(map[string]float64{"valid_tokens": 0, "servers_without_token": 1, "first_expiry_seconds": 0, "failures": 1})
}
