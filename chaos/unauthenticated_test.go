package chaos

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// refusedConnections returns how many unauthenticated connections a node has refused, according to
// its metrics and to its cluster route.
func refusedConnections(ctx context.Context, n *proctest.Sidecar) (metrics, route float64, err error) {
	refused, err := getMetric(ctx, n.Client, "orthanc_oauth_cluster_refused_connections_total")
	if err != nil {
		return 0, 0, err
	}
	v, err := getCluster(ctx, n.Client)
	return refused, float64(v.Refused), err
}

// This test covers rows 17 and 54 of the fault tables, with a fleet under load.
func TestUnauthenticatedNodes_AreRefusedAndCountedWithoutDisturbingTheFleet(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	ports := make(map[string]int)
	nodes := w.startGossipFleet(t, 3, func(name string, gossip map[string]any) {
		ports[name] = gossip["BindPort"].(int)
		gossip["ClusterName"] = "hospital"
	})
	sends := keepSending(t, nodes...)
	eventually(t, func(ctx context.Context) error { return checkQuery(ctx, nodes[2], archive) })
	w.assertTokenRequests(t, 1)

	for i, change := range map[string]func(gossip map[string]any){
		"another-key":     func(g map[string]any) { g["SecretKey"] = randomKey() },
		"no-key":          func(g map[string]any) { delete(g, "SecretKey") },
		"another-cluster": func(g map[string]any) { g["ClusterName"] = "clinic" },
	} {
		t.Run(i, func(t *testing.T) {
			before := make([]float64, len(nodes))
			for i, n := range nodes {
				_, before[i], _ = refusedConnections(t.Context(), n) // 0 before the first one
			}
			gossip := w.gossipSection(t.Name(), w.freePort(t), ports["a"], ports["b"], ports["c"])
			gossip["ClusterName"] = "hospital"
			change(gossip)
			section := w.oauthSection("gossip", map[string]any{"Gossip": gossip})
			assertRunsAlone(t, w.startSidecar(t, i, section))
			for i, n := range nodes {
				waitForRefusedConnection(t, n, before[i])
			}
		})
	}
	must(t, errors.Join(checkMemberCount(t.Context(), 3, nodes[0].Client, nodes[1].Client, nodes[2].Client)))
	sends.stopAndAssertSuccess(t)
	// Expect one token for the fleet and one for each of the three outsiders.
	w.assertTokenRequests(t, 4)
	for _, n := range nodes {
		if warnings := strings.Count(n.Log(1<<20), "level=WARN"); warnings > 6 {
			t.Errorf("%s warned %d times about three outsiders", n.Name, warnings)
		}
	}
}

// assertRunsAlone asserts that a node outside the fleet serves with its own token, sees no peer,
// and reports that in its status.
func assertRunsAlone(t *testing.T, outsider *proctest.Sidecar) {
	t.Helper()
	must(t, checkQuery(t.Context(), outsider, archive))
	// Check the node's own count of token requests. The provider's count could include a renewal by
	// the fleet.
	if all, err := getServers(t.Context(), outsider.Client); err != nil || all[archive].Source != "idp" || all[archive].Acquisitions != 1 {
		t.Errorf("the outsider has %+v, %v; want a token that it has requested, once", all[archive], err)
	}
	waitForStatus(t, outsider.Client, "degraded", "gossip: alone")
	v, err := getCluster(t.Context(), outsider.Client)
	if err != nil || v.Joined || len(v.aliveMembers()) != 1 {
		t.Errorf("the outsider sees %v, joined %v, %v", v.aliveMembers(), v.Joined, err)
	}
}

// waitForRefusedConnection waits until a node has counted more refused connections than before.
func waitForRefusedConnection(t *testing.T, n *proctest.Sidecar, before float64) {
	t.Helper()
	eventually(t, func(ctx context.Context) error {
		metrics, route, err := refusedConnections(ctx, n)
		if err != nil {
			return err
		}
		if metrics <= before || route <= before {
			return fmt.Errorf("%s counts %v in its metrics, %v in its cluster route, and %v before", n.Name, metrics, route, before)
		}
		return nil
	})
}

// This test covers row 54 of the fault tables, with a plain TLS client instead of another node.
func TestUnauthenticatedClients_LearnNothingFromTheGossipPort(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	var port int
	nodes := w.startGossipFleet(t, 2, func(name string, gossip map[string]any) {
		if name == "a" {
			port = gossip["BindPort"].(int)
		}
	})
	must(t, checkQuery(t.Context(), nodes[0], archive))
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	for _, protocol := range []string{"http/1.1", "orthanc-oauth-gossip/1", ""} {
		conf := &tls.Config{InsecureSkipVerify: true} // an attacker would not verify the certificate
		if protocol != "" {
			conf.NextProtos = []string{protocol}
		}
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+addr+"/", http.NoBody)
		must(t, err)
		if resp, err := client.Do(req); err == nil {
			t.Errorf("an unauthenticated client with protocol %q got a response: %s", protocol, resp.Status)
			resp.Body.Close()
		}
	}
	waitForRefusedConnection(t, nodes[0], 0)
	must(t, checkMemberCount(t.Context(), 2, nodes[0].Client, nodes[1].Client))
}
