package cluster_test

import (
	"context"
	"testing"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
)

func TestNew_TriesTheDefaultPortFirst(t *testing.T) {
	for name, tt := range map[string]struct {
		cfg  cluster.Config
		want bool
	}{
		"a host":             {cluster.Config{Peers: []string{"pacs-1"}}, true},
		"one without a port": {cluster.Config{Peers: []string{"pacs-1:7000", "[fd00::1]"}}, true},
		"ports and SRV":      {cluster.Config{Peers: []string{"pacs-1:7946", "_gossip._tcp.example.org"}}, true},
		"no peers":           {cluster.Config{}, true},
		"AnyPort":            {cluster.Config{Peers: []string{"pacs-1"}, AnyPort: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			tt.cfg.BindAddr = "127.0.0.1"
			tt.cfg.Network = memnet.New(1).Host("127.0.0.1")
			tt.cfg.MAC = func(string, ...string) []byte { return nil }
			for _, want := range []bool{tt.want, false} { // The second node finds the port in use.
				c, err := cluster.New(tt.cfg)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.Close(context.Background()) })
				if port := c.Self().Addr.Port(); port == 0 || (port == 7946) != want {
					t.Errorf("the node listens on port %d", port)
				}
			}
		})
	}
}

func TestNew_WithABindPortLeavesTheDefaultPortFree(t *testing.T) {
	host := memnet.New(1).Host("127.0.0.1")
	for _, tt := range []struct{ bindPort, want int }{{7000, 7000}, {0, 7946}} {
		c, err := cluster.New(cluster.Config{BindAddr: "127.0.0.1", BindPort: tt.bindPort, Network: host, MAC: func(string, ...string) []byte { return nil }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close(context.Background()) })
		if port := int(c.Self().Addr.Port()); port != tt.want {
			t.Errorf("with BindPort %d, the node listens on port %d, want %d", tt.bindPort, port, tt.want)
		}
	}
}
