package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/redistest"
)

// fleetStarter starts one more instance of a fleet.
type fleetStarter func() *Node

// forEachBackend runs a test with each backend. With the memory backend, the fleet is one instance.
func forEachBackend(t *testing.T, test func(t *testing.T, w *testEnv, start fleetStarter)) {
	for _, name := range []string{"memory", "redis", "gossip"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, secret := newTestEnv(t), secretFile(t, oldSecret)
			var settings map[string]any
			if name == "redis" {
				settings = redisSettings(redistest.StartPlain(t), nil)
			}
			var fleet []*Node
			var peers []string
			test(t, w, func() *Node {
				if name == "memory" && len(fleet) > 0 {
					return fleet[0]
				}
				if name == "gossip" {
					settings = gossipSettings(fmt.Sprint("orthanc-", len(fleet)), peers...)
				}
				n, _ := startNode(t, w.configSection(secret, settings))
				if fleet = append(fleet, n); name == "gossip" {
					peers = append(peers, n.backend.(*gossipBackend).Cluster.Addr().String())
					awaitSharedKey(t, fleet)
				}
				return n
			})
		})
	}
}

// awaitSharedKey waits until every member of a gossip fleet knows that all others have its key.
func awaitSharedKey(t *testing.T, fleet []*Node) {
	t.Helper()
	eventually(t, func() error {
		for _, n := range fleet {
			if got := len(n.backend.(*gossipBackend).Cluster.Order(n.tokens.Sources()[0].Key())); got != len(fleet) {
				return fmt.Errorf("%d of %d members have the key", got, len(fleet))
			}
		}
		return nil
	})
}

func callAdminRoute(t *testing.T, n *Node, method, path string) *httptest.ResponseRecorder {
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), method, "/dicomweb-oauth/"+path, nil))
	return rec
}

func cachedToken(n *Node) string { return n.tokens.Sources()[0].Held().Reveal() }

func TestRenew_ReplacesTheTokenOnEveryInstance(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testEnv, start fleetStarter) {
		first := start()
		mustQuery(t, first)
		old, unused := cachedToken(first), start()
		if rec := callAdminRoute(t, unused, http.MethodPost, "servers/pacs/renew"); rec.Code != http.StatusOK {
			t.Fatalf("status %d: %s", rec.Code, rec.Body)
		}
		eventually(t, func() error {
			if got := cachedToken(first); got == old || got != cachedToken(unused) {
				return fmt.Errorf("the first instance still has the old token: %v", got == old)
			}
			return nil
		})
		w.wantRequests(t, 2)
	})
}

func TestRenew_KeepsTheTokenIfTheProviderRefuses(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, w *testEnv, start fleetStarter) {
		a, b := start(), start()
		mustQuery(t, a)
		old := cachedToken(a)
		w.idp.SetSecrets(clientID, newSecret)
		if rec := callAdminRoute(t, b, http.MethodPost, "servers/pacs/renew"); rec.Code != http.StatusBadGateway || !strings.Contains(rec.Body.String(), "AUTH-001") {
			t.Fatalf("status %d: %s", rec.Code, rec.Body)
		}
		for i, n := range []*Node{a, b, start()} {
			if mustQuery(t, n); cachedToken(n) != old {
				t.Errorf("instance %d does not use the old token", i)
			}
		}
		if st := b.status(t.Context()); st.Sending.State != diagnosis.SendingAtRisk {
			t.Errorf("after the refusal: %+v", st.Sending)
		}
	})
}

func TestRenew_IsRetriedAfterABriefOutageOfTheProvider(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, _ := startNode(t, w.configSection(secretFile(t, oldSecret), nil))
	mustQuery(t, n)
	old := cachedToken(n)
	w.idp.Always(idptest.Response{Kind: idptest.Refuse, Status: http.StatusServiceUnavailable})
	if rec := callAdminRoute(t, n, http.MethodPost, "servers/pacs/renew"); rec.Code == http.StatusOK {
		t.Fatalf("renewed during the outage: %s", rec.Body)
	}
	if st := n.status(t.Context()); st.Status != diagnosis.Degraded {
		t.Errorf("status while the cached token is still valid: %+v", st)
	}
	w.idp.Always(idptest.Response{})
	eventually(t, func() error {
		mustQuery(t, n)
		if st := n.status(t.Context()); st.Status != diagnosis.Healthy || cachedToken(n) == old {
			return fmt.Errorf("not renewed: %+v", st)
		}
		return nil
	})
}
