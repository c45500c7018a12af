package cluster

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAbsentPeers_NamesOnlyAddressesWithoutAMember(t *testing.T) {
	const secondAddr, ownSecondAddr, dead = "10.9.0.1", "10.9.0.2", "10.9.0.3"
	for name, c := range map[string]struct {
		peer string
		dns  []string
		want []string
	}{
		"this node":                          {peer: nodeIP(0)},
		"another address of this node":       {peer: ownSecondAddr},
		"this node's name on Debian":         {peer: "self.example", dns: []string{"127.0.1.1"}},
		"another address of a member":        {peer: secondAddr},
		"a member that listens only on IPv4": {peer: "member.example", dns: []string{nodeIP(1), "fd00::1"}},
		"an address":                         {peer: dead, want: []string{dead}},
		"a name":                             {peer: "gone.example", dns: []string{dead, "fd00::1"}, want: []string{"gone.example"}},
		"a name without an address":          {peer: "unknown.example", want: []string{"unknown.example"}},
		"one of the addresses of a name":     {peer: "fleet.example", dns: []string{nodeIP(0), nodeIP(1), dead}, want: []string{dead + ":7946"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tf := newTestFleet(t)
				defer tf.closeAll()
				if c.dns != nil {
					tf.net.SetDNS(c.peer, c.dns...)
				}
				nodes := tf.startNodes(2, func(cfg *Config) {
					cfg.Peers = []string{nodeIP(0), nodeIP(1), c.peer}
					cfg.AdvertiseAddr = tf.hosts[len(tf.nodes)].Addr().String()
				})
				time.Sleep(time.Second)
				tf.hosts[0].Tunnel(ownSecondAddr)
				tf.hosts[1].Tunnel(secondAddr)
				began := time.Now()
				if got := nodes[0].AbsentPeers(t.Context()); !slices.Equal(got, c.want) || time.Since(began) > identifyTimeout {
					t.Errorf("got %v after %v, want %v", got, time.Since(began), c.want)
				}
			})
		})
	}
}
