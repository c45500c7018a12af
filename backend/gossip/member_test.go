package gossip

import (
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
)

// A program that leaves its fleet and joins another keeps using the same metrics registry.
func TestNewMember_RegistryServesOneMemberAfterAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, reg := memnet.New(1), prometheus.NewRegistry()
		member := func(host int, secret []byte) (*Member, error) {
			return NewMember(cluster.Config{
				BindAddr: addrOf(host), BindPort: 7946, Secrets: [][]byte{secret},
				Network: net.Host(addrOf(host)), Registerer: reg,
			})
		}
		if _, err := member(0, []byte("short")); err == nil {
			t.Fatal("a secret of five bytes is accepted")
		}
		first, err := member(0, testSecret)
		if err != nil {
			t.Fatalf("NewMember after a failed NewMember: %v", err)
		}
		if _, err := member(1, testSecret); err == nil {
			t.Error("two live members registered the same metrics")
		}
		closeMember(first)
		second, err := member(0, testSecret)
		if err != nil {
			t.Fatalf("NewMember after Close: %v", err)
		}
		closeMember(second)
	})
}
