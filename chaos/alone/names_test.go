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

// named gives an address at remote a name that the second of two DNS servers knows.
func named(name, address string) string { return strings.Replace(address, remote, name, 1) }

func namedArchive(t *testing.T, s *stand) (alone, product result) {
	return s.aside(t, "http://"+named("archive.test", listen(t, remote, good, nil)))
}

// namedProvider compares with a curl to the archive under such a name: Orthanc alone asks no
// provider.
func namedProvider(t *testing.T, s *stand) (alone, product result) {
	conf, err := s.ca.Server("login.test")
	must(t, err)
	provider, err := idptest.Listen(s.idp, idptest.ServerOptions{Addr: remote + ":0", TLS: conf})
	must(t, err)
	t.Cleanup(provider.Close)
	address := listen(t, remote, good, nil)
	node := s.sidecar(t, "provider", s.binary, s.section(map[string]string{"provider": "http://" + address}, map[string]any{
		"TokenEndpoint": named("login.test", provider.URL) + "/token", "TokenVerifySSL": s.caFile,
	}))
	return s.curl(t, "http://"+named("archive.test", address), false), s.through(t, node, "provider", false)
}

func namedPeers(t *testing.T, s *stand) (alone, product result) {
	var all []int
	var peers []string
	for range 2 {
		port, err := freeport.Take()
		must(t, err)
		all, peers = append(all, port), append(peers, fmt.Sprintf("peer.test:%d", port))
	}
	return s.pair(t, "gossip", func(i int) map[string]any {
		return map[string]any{"BindAddr": remote, "AllowedCIDRs": []string{remote + "/32"}, "BindPort": all[i], "Peers": peers, "SecretKey": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}
	})
}

func namedRedis(t *testing.T, s *stand) (alone, product result) {
	r, err := s.Redis(t.Context(), s.tools, "named-redis", "--bind", "0.0.0.0", "--protected-mode", "no")
	must(t, err)
	return s.pair(t, "redis", func(int) map[string]any { return map[string]any{"Host": "redis.test", "Port": r.Port} })
}

// pair has two sidecars that share by a backend, which is to work soon. Both send, with one
// token.
func (s *stand) pair(t *testing.T, backend string, settings func(i int) map[string]any) (alone, product result) {
	address := listen(t, remote, good, nil)
	nodes := make([]*proctest.Sidecar, 2)
	for i := range nodes {
		section := s.section(map[string]string{backend: "http://" + address}, nil)
		maps.Copy(section, map[string]any{"CacheBackend": backend, map[string]string{"gossip": "Gossip", "redis": "Redis"}[backend]: settings(i)})
		nodes[i] = s.sidecar(t, fmt.Sprint(backend, i), s.binary, section)
	}
	alone = s.curl(t, "http://"+named("archive.test", address), false) // until then they know how their backend is
	for _, node := range nodes {
		must(t, proctest.Eventually(t.Context(), 12*time.Second, func(ctx context.Context) error { return shares(ctx, node) }))
	}
	for _, node := range nodes {
		if product = s.through(t, node, backend, false); !product.delivered {
			return alone, product
		}
	}
	if tokens := s.idp.Counts().ByKey["orthanc|"+backend+"||"]; tokens != 1 {
		t.Errorf("took %d tokens for two instances", tokens)
	}
	return alone, product
}

// shares returns why an instance does not share, as it says itself.
func shares(ctx context.Context, node *proctest.Sidecar) error {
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
