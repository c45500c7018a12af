//go:build chaos

package alone

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// withHostName replaces remoteAddr in an address by a host name, which only the second DNS server
// resolves.
func withHostName(name, address string) string { return strings.Replace(address, remoteAddr, name, 1) }

func resolveArchive(t *testing.T, rig *testRig) (alone, product clientResult) {
	return rig.compareWithOwnSidecar(t, "http://"+withHostName("archive.test", startArchive(t, remoteAddr, goodArchive, nil)))
}

// resolveProvider gives the provider a host name. The direct request uses no provider, so it gets a
// host name for the archive instead. Both sides then need one DNS lookup.
func resolveProvider(t *testing.T, rig *testRig) (alone, product clientResult) {
	conf, err := rig.ca.Server("login.test")
	must(t, err)
	provider, err := idptest.Listen(rig.idp, idptest.ServerOptions{Addr: remoteAddr + ":0", TLS: conf})
	must(t, err)
	t.Cleanup(provider.Close)
	address := startArchive(t, remoteAddr, goodArchive, nil)
	node := rig.startSidecar(t, "provider", rig.binary, rig.oauthSection(map[string]string{"provider": "http://" + address}, map[string]any{
		"TokenEndpoint": withHostName("login.test", provider.URL) + "/token", "TokenVerifySSL": rig.caFile,
	}))
	return rig.requestByCurl(t, "http://"+withHostName("archive.test", address), false), rig.requestThroughSidecar(t, node, "provider", false)
}

func resolvePeers(t *testing.T, rig *testRig) (alone, product clientResult) {
	var all []int
	var peers []string
	for range 2 {
		port, err := freeport.Take()
		must(t, err)
		all, peers = append(all, port), append(peers, fmt.Sprintf("peer.test:%d", port))
	}
	return rig.sendFromTwoSidecars(t, "gossip", func(i int) map[string]any {
		return map[string]any{"BindAddr": remoteAddr, "AllowedCIDRs": []string{remoteAddr + "/32"}, "BindPort": all[i], "Peers": peers, "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}
	})
}

func resolveRedis(t *testing.T, rig *testRig) (alone, product clientResult) {
	r, err := rig.StartRedis(t.Context(), rig.tools, "named-redis", "--bind", "0.0.0.0", "--protected-mode", "no")
	must(t, err)
	return rig.sendFromTwoSidecars(t, "redis", func(int) map[string]any { return map[string]any{"Host": "redis.test", "Port": r.Port} })
}

// sendFromTwoSidecars starts two sidecars that share tokens through a backend, which must become
// ready soon. Both then send, and must use the same token.
func (tr *testRig) sendFromTwoSidecars(t *testing.T, backend string, settings func(i int) map[string]any) (alone, product clientResult) {
	address := startArchive(t, remoteAddr, goodArchive, nil)
	nodes := make([]*proctest.Sidecar, 2)
	for i := range nodes {
		section := tr.oauthSection(map[string]string{backend: "http://" + address}, nil)
		maps.Copy(section, map[string]any{"CacheBackend": backend, map[string]string{"gossip": "Gossip", "redis": "Redis"}[backend]: settings(i)})
		nodes[i] = tr.startSidecar(t, fmt.Sprint(backend, i), tr.binary, section)
	}
	alone = tr.requestByCurl(t, "http://"+withHostName("archive.test", address), false) // meanwhile the sidecars find out the state of their backend
	for _, node := range nodes {
		must(t, proctest.Eventually(t.Context(), 12*time.Second, func(ctx context.Context) error { return checkBackendOK(ctx, node) }))
	}
	for _, node := range nodes {
		if product = tr.requestThroughSidecar(t, node, backend, false); !product.delivered {
			return alone, product
		}
	}
	if tokens := tr.idp.Counts().ByKey["orthanc|"+backend+"||"]; tokens != 1 {
		t.Errorf("took %d tokens for two instances", tokens)
	}
	return alone, product
}

// checkBackendOK returns an error with the instance's own reason if its backend is not working.
func checkBackendOK(ctx context.Context, node *proctest.Sidecar) error {
	var status struct {
		Data struct {
			Backend struct{ State, Reason string }
		}
	}
	err := node.Get(ctx, "/dicomweb-oauth/status", &status)
	if b := status.Data.Backend; err == nil && b.State != "ok" {
		err = errors.New(b.State + "; " + b.Reason)
	}
	return err
}
