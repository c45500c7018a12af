//go:build chaos

package containers

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"orthanc-oauth/chaos/report"
	"orthanc-oauth/chaos/storm"
)

func TestDeck_HasEveryKindOfItsBackendAndIsReplayedByItsSeed(t *testing.T) {
	for _, backend := range report.Backends {
		draw := func(seed uint64, n int) []faultPlan {
			rng := rand.New(rand.NewPCG(seed, 0))
			return drawSchedule(rng, newDeck(rng, backend), n)
		}
		describe := func(plans []faultPlan) (out []string) {
			for _, p := range plans {
				out = append(out, fmt.Sprint(p.kind.name, p.node, p.leader, p.duration))
			}
			return out
		}
		if !slices.Equal(describe(draw(1, 64)), describe(draw(1, 64))) {
			t.Errorf("%s: the same seed gives different schedules", backend)
		}
		if slices.Equal(describe(draw(1, 64)), describe(draw(2, 64))) {
			t.Errorf("%s: different seeds give the same schedule", backend)
		}
		seen := map[string]bool{}
		for _, p := range draw(1, len(faultKinds())) {
			seen[p.kind.name] = true
		}
		for _, k := range faultKinds() {
			if applies := len(k.backends) == 0 || slices.Contains(k.backends, backend); seen[k.name] != applies {
				t.Errorf("%s: %s drawn: %v, want %v", backend, k.name, seen[k.name], applies)
			}
		}
	}
}

func TestRules_ApplyOnlyToTheBlockedNodes(t *testing.T) {
	w := &testWorld{redis: []*serviceContainer{{addr: "10.0.0.9"}}}
	for i := range orthancCount {
		w.nodes = append(w.nodes, &orthancNode{number: i, addr: fmt.Sprintf("10.0.0.%d", i)})
	}
	wanted := storm.Wanted{Blocked: map[[2]int]bool{{0, 1}: true, {0, redisNode}: true}, Lost: map[int]int{1: 30, 2: totalLoss}}
	for i, want := range [][]string{
		{"-A INPUT -s 10.0.0.9 -j DROP"},
		{
			"-A INPUT -s 10.0.0.0 -j DROP", "-A INPUT ! -i lo -m statistic --mode random --probability 0.30 -j DROP",
			"-A OUTPUT ! -o lo -m statistic --mode random --probability 0.30 -j DROP",
		},
		{"-A INPUT ! -i lo -j DROP", "-A OUTPUT ! -o lo -j DROP"},
	} {
		if got := w.filterRules(w.nodes[i], wanted); !slices.Equal(got, want) {
			t.Errorf("node %d: %q, want %q", i+1, got, want)
		}
	}
}
