package node

import (
	"errors"
	"testing"
)

// startGossipPair returns two nodes that know each other, the leader of their token first.
func startGossipPair(t *testing.T, env *testEnv) (leader, other *Node) {
	t.Helper()
	file := secretFile(t, oldSecret)
	a, _ := startNode(t, env.configSection(file, gossipSettings("a")))
	b, _ := startNode(t, env.configSection(file, gossipSettings("b", a.backend.members()[0].Addr.String())))
	orderOf := func(n *Node) []string { return n.backend.clusterStatus(n.tokens.Sources()).Leaders[0].Order }
	eventually(t, func() error {
		if len(orderOf(a)) < 2 || len(orderOf(b)) < 2 {
			return errors.New("the nodes do not know each other's keys")
		}
		return nil
	})
	if orderOf(a)[0] == "a" {
		return a, b
	}
	return b, a
}

func TestTest_ReportsTheTokenRequestOfItsLeader(t *testing.T) {
	t.Parallel()
	_, other := startGossipPair(t, newTestEnv(t))
	for _, wantsCached := range []bool{false, true} {
		if result, err := other.Test(t.Context(), "pacs"); err != nil || result.TokenCached != wantsCached {
			t.Errorf("got %+v, %v; want cached: %v", result, err, wantsCached)
		}
	}
}
