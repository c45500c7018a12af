package gossip_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// countingProvider grants tokens of two minutes and counts them.
type countingProvider struct{ granted atomic.Int64 }

func (c *countingProvider) Fetch(context.Context) (provider.Response, error) {
	n := c.granted.Add(1)
	return provider.Response{AccessToken: provider.NewSecret(fmt.Sprint("token ", n)), Scheme: "Bearer", Lifetime: 2 * time.Minute}, nil
}

func (*countingProvider) Probe(context.Context) error { return nil }

// managerFleet is a set of token managers that share one provider by gossip.
type managerFleet struct {
	t        *testing.T
	net      *memnet.Net
	idp      countingProvider
	managers []*tokens.Manager
}

func ipOf(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

// start creates instance i, replacing an earlier one with that number.
func (f *managerFleet) start(i int) {
	f.t.Helper()
	member, err := gossip.NewMember(cluster.Config{
		Name: ipOf(i), BindAddr: ipOf(i), BindPort: 7946, Peers: []string{ipOf(0), ipOf(1)},
		Secrets: [][]byte{bytes.Repeat([]byte("k"), 32)}, Network: f.net.Host(ipOf(i)),
	})
	if err != nil {
		f.t.Fatal(err)
	}
	m, err := tokens.New(tokens.Config{Backend: member})
	if err == nil {
		_, err = m.Set(tokens.SourceConfig{Name: "pacs", Provider: &f.idp, Credential: tokens.Credential{
			TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Root: bytes.Repeat([]byte("s"), 32),
		}})
	}
	if err == nil {
		err = m.Start()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	if i < len(f.managers) {
		f.managers[i] = m
		return
	}
	f.managers = append(f.managers, m)
}

func (f *managerFleet) stop(i int) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = f.managers[i].Close(ctx)
}

// useTokens makes every instance use a token for one successful request.
func (f *managerFleet) useTokens() {
	f.t.Helper()
	for _, m := range f.managers {
		s, _ := m.Source("pacs")
		resp, err := s.Transport(idptest.InMemory(http.NotFoundHandler())).RoundTrip(httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, "https://pacs/", nil))
		if err != nil {
			f.t.Fatal(err)
		}
		resp.Body.Close()
	}
}

// wantCountsAgree requires every instance to know the total number of token requests.
func (f *managerFleet) wantCountsAgree(when string) {
	f.t.Helper()
	for i, m := range f.managers {
		s, _ := m.Source("pacs")
		if got, want := s.Status().Asked.Month, int(f.idp.granted.Load()); got != want {
			f.t.Errorf("%s: instance %d knows of %d tokens, want %d", when, i, got, want)
		}
	}
}

func inManagerFleet(t *testing.T, n int, scenario func(c *managerFleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &managerFleet{t: t, net: memnet.New(1)}
		for i := range n {
			c.start(i)
		}
		time.Sleep(30 * time.Second)
		scenario(c)
		for i := range c.managers {
			c.stop(i)
		}
		time.Sleep(15 * time.Second) // memberlist's goroutines outlive its shutdown
	})
}

// Each side of a partition requests its own tokens. After it heals, all instances know the sum,
// whichever of them leads from then on.
func TestUsage_CountsAreAddedUpAfterAPartitionHeals(t *testing.T) {
	testenv.SkipIfShort(t)
	for round := range 2 { // the leader is random
		inManagerFleet(t, 4, func(c *managerFleet) {
			a, b := []string{ipOf(0), ipOf(1)}, []string{ipOf(2), ipOf(3)}
			c.useTokens()
			c.wantCountsAgree("at first")
			c.net.Partition(a, b)
			for range 3 {
				time.Sleep(2 * time.Minute)
				c.useTokens()
			}
			c.net.Heal(a, b)
			time.Sleep(2 * time.Minute)
			c.useTokens()
			time.Sleep(10 * time.Second)
			c.wantCountsAgree(fmt.Sprint("healed, round ", round))
		})
	}
}

// The instances restart one by one while no token is live, so the counters cannot travel inside an
// entry.
func TestUsage_CountsSurviveRestartsOfAnIdleFleet(t *testing.T) {
	inManagerFleet(t, 3, func(c *managerFleet) {
		for range 3 {
			c.useTokens()
			time.Sleep(3 * time.Minute)
		}
		for i := range c.managers {
			c.stop(i)
			time.Sleep(10 * time.Second)
			c.start(i)
			time.Sleep(20 * time.Second)
		}
		c.useTokens()
		time.Sleep(10 * time.Second)
		c.wantCountsAgree("after restarts")
	})
}
