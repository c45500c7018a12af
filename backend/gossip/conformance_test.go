package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/backendtest"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestBackendContract(t *testing.T) {
	testenv.SkipIfShort(t)
	harness := backendtest.Harness{Fleet: newConformanceFleet, Shared: true, ServedKeysOnly: true, Bubble: true}
	backendtest.Run(t, harness)
	backendtest.RunSet(t, harness)
}

func TestFleetContract(t *testing.T) {
	testenv.SkipIfShort(t)
	var net *memnet.Net
	var members []backend.Backend
	harness := backendtest.Harness{Shared: true, Bubble: true}
	harness.Fleet = func(t testing.TB, n int, resolve func(int) backend.Resolver) []backend.Backend {
		net = memnet.New(1)
		members = startConformanceFleet(t, net, backendtest.FleetKeys(), n, resolve)
		return members
	}
	backendtest.RunFleet(t, harness, func(member backend.Backend) (restore func()) {
		var isolated, others []string
		for i, m := range members {
			if m == member {
				isolated = append(isolated, addrOf(i))
			} else {
				others = append(others, addrOf(i))
			}
		}
		net.Partition(isolated, others)
		return func() {
			time.Sleep(5 * time.Second) // The broadcasts of the delete end, too.
			net.Heal(isolated, others)
		}
	})
}

func newConformanceFleet(t testing.TB, n int, resolve func(int) backend.Resolver) []backend.Backend {
	t.Helper()
	return startConformanceFleet(t, memnet.New(1), backendtest.Keys(), n, resolve)
}

// startConformanceFleet returns n joined members that are configured for the suite's keys. There are more
// keys than the member metadata can list, so every member counts as having every key.
func startConformanceFleet(t testing.TB, net *memnet.Net, keys []string, n int, resolve func(int) backend.Resolver) []backend.Backend {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	members, hosts := make([]backend.Backend, n), make([]*memnet.Host, n)
	for i := range n {
		hosts[i] = net.Host(addrOf(i))
		m, err := NewMember(cluster.Config{
			Name: fmt.Sprint("member", i), BindAddr: addrOf(i), BindPort: 7946, Peers: []string{addrOf(0), addrOf(1)},
			Secrets: [][]byte{testSecret}, Log: log, Network: hosts[i],
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := m.Serve(keys, resolverCredentials{resolve: resolve(i)}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { closeMember(m) })
		members[i] = m
	}
	t.Cleanup(func() { // runs first, so that the members do not hand their tokens over to each other
		for _, h := range hosts {
			h.Kill()
		}
	})
	time.Sleep(5 * time.Second)
	return members
}

// resolverCredentials is fakeCredentials with the suite's Resolver.
type resolverCredentials struct {
	fakeCredentials
	resolve backend.Resolver
}

func (c resolverCredentials) Resolve(key string) (backend.FillFunc, bool) { return c.resolve(key) }

func closeMember(m *Member) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	m.Close(ctx)
	time.Sleep(15 * time.Second) // memberlist's goroutines outlive its shutdown
}
