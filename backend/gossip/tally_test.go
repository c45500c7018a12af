package gossip_test

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// counting is a provider that grants tokens of two minutes and counts them.
type counting struct{ granted atomic.Int64 }

func (c *counting) Fetch(context.Context) (provider.Response, error) {
	n := c.granted.Add(1)
	return provider.Response{AccessToken: provider.NewSecret(fmt.Sprint("token ", n)), Scheme: "Bearer", Lifetime: 2 * time.Minute}, nil
}

func (*counting) Probe(context.Context) error { return nil }

// counters are instances that ask one provider.
type counters struct {
	t   *testing.T
	net *memnet.Net
	idp counting
	all []*tokens.Manager
}

func ipOf(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

// start makes instance i, anew if there was one.
func (c *counters) start(i int) {
	c.t.Helper()
	member, err := gossip.NewMember(cluster.Config{
		Name: ipOf(i), BindAddr: ipOf(i), BindPort: 7946, Peers: []string{ipOf(0), ipOf(1)},
		Secrets: [][]byte{bytes.Repeat([]byte("k"), 32)}, Network: c.net.Host(ipOf(i)),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	m, err := tokens.New(tokens.Config{Backend: member})
	if err == nil {
		_, err = m.Set(tokens.SourceConfig{Name: "pacs", Provider: &c.idp, Credential: tokens.Credential{
			TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Root: bytes.Repeat([]byte("s"), 32),
		}})
	}
	if err == nil {
		err = m.Start()
	}
	if err != nil {
		c.t.Fatal(err)
	}
	if i < len(c.all) {
		c.all[i] = m
		return
	}
	c.all = append(c.all, m)
}

func (c *counters) stop(i int) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = c.all[i].Close(ctx)
}

// use has every instance send a request with a token.
func (c *counters) use() {
	c.t.Helper()
	for _, m := range c.all {
		s, _ := m.Source("pacs")
		t, err := s.Use(c.t.Context())
		if err != nil {
			c.t.Fatal(err)
		}
		s.Accepted(t)
	}
}

// agree demands that every instance knows what the provider was asked for.
func (c *counters) agree(when string) {
	c.t.Helper()
	for i, m := range c.all {
		s, _ := m.Source("pacs")
		if got, want := s.Status().Asked.Month, int(c.idp.granted.Load()); got != want {
			c.t.Errorf("%s: instance %d knows of %d tokens, want %d", when, i, got, want)
		}
	}
}

func inCounters(t *testing.T, n int, story func(c *counters)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &counters{t: t, net: memnet.New(1)}
		for i := range n {
			c.start(i)
		}
		time.Sleep(30 * time.Second)
		story(c)
		for i := range c.all {
			c.stop(i)
		}
		time.Sleep(15 * time.Second) // memberlist's goroutines outlive its shutdown
	})
}

// Halves that asked for themselves know of both once they have met, whichever of them
// leads from then on.
func TestTally_HalvesThatMeetAreAddedUp(t *testing.T) {
	for round := range 2 { // who leads is chance
		inCounters(t, 4, func(c *counters) {
			a, b := []string{ipOf(0), ipOf(1)}, []string{ipOf(2), ipOf(3)}
			c.use()
			c.agree("at first")
			c.net.Partition(a, b)
			for range 3 {
				time.Sleep(2 * time.Minute)
				c.use()
			}
			c.net.Heal(a, b)
			time.Sleep(2 * time.Minute)
			c.use()
			time.Sleep(10 * time.Second)
			c.agree(fmt.Sprint("healed, round ", round))
		})
	}
}

// Instances are started anew one by one while no token lives, so that no entry tells
// them anything.
func TestTally_OutlivesRestartsOfAnIdleFleet(t *testing.T) {
	inCounters(t, 3, func(c *counters) {
		for range 3 {
			c.use()
			time.Sleep(3 * time.Minute)
		}
		for i := range c.all {
			c.stop(i)
			time.Sleep(10 * time.Second)
			c.start(i)
			time.Sleep(20 * time.Second)
		}
		c.use()
		time.Sleep(10 * time.Second)
		c.agree("after restarts")
	})
}
