//go:build chaos

package containers

import (
	"context"
	"fmt"

	"orthanc-oauth/chaos/storm"
)

// totalLoss is a loss percentage that stands for a pulled cable: no packet passes.
const totalLoss = 1000

// applyFilters sets every node's packet filter for the active faults.
func (w *testWorld) applyFilters(ctx context.Context, wanted storm.Wanted) error {
	if w.starting {
		return nil
	}
	return w.forEachNode(func(n *orthancNode) error {
		err := n.setFilter(ctx, w.filterRules(n, wanted))
		if err != nil && w.timeline.Current().Life[n.number] == 0 {
			return nil // the node has just been killed; awaitReady sets its rules after the restart
		}
		return err
	})
}

func (w *testWorld) filterRules(n *orthancNode, wanted storm.Wanted) (rules []string) {
	for pair := range wanted.Blocked {
		switch {
		case pair[1] == n.number && pair[0] < orthancCount:
			addr := w.nodes[pair[0]].address()
			rules = append(rules, dropRulesForSource(addr)...)
		case pair[0] == n.number && pair[1] == redisNode:
			for _, c := range w.redis {
				addr := c.address()
				rules = append(rules, dropRulesForSource(addr)...)
			}
		}
	}
	switch percent := wanted.Lost[n.number]; {
	case percent >= totalLoss:
		rules = append(rules, "-A INPUT ! -i lo -j DROP", "-A OUTPUT ! -o lo -j DROP")
	case percent > 0:
		chance := fmt.Sprintf(" -m statistic --mode random --probability %.2f -j DROP", float64(min(percent, 60))/100)
		rules = append(rules, "-A INPUT ! -i lo"+chance, "-A OUTPUT ! -o lo"+chance)
	}
	return rules
}

// dropRulesForSource returns the rule that drops packets from addr. A stopped container has no address and
// needs no rule.
func dropRulesForSource(addr string) []string {
	if addr == "" {
		return nil
	}
	return []string{"-A INPUT -s " + addr + " -j DROP"}
}

// partitionFleet separates one node from the other two. All of them still reach the other services.
func (fi *faultInjector) partitionFleet(ctx context.Context, p faultPlan) error {
	var pairs [][2]int
	for n := range orthancCount {
		if n != p.isolated {
			pairs = append(pairs, [2]int{n, p.isolated}, [2]int{p.isolated, n})
		}
	}
	p.announce(nodeName(p.isolated) + " is cut off from the other two Orthancs" + p.forDuration())
	return fi.w.links.Drop(ctx, p.duration, pairs...)
}

func (fi *faultInjector) dropOneDirection(ctx context.Context, p faultPlan) error {
	receiver := (p.node + 1 + p.percent%(orthancCount-1)) % orthancCount
	p.announce("all packets from " + nodeName(p.node) + " to " + nodeName(receiver) + " are lost" + p.forDuration())
	return fi.w.links.Drop(ctx, p.duration, [2]int{p.node, receiver})
}

// cutOffFromRedis separates one node from Redis.
func (fi *faultInjector) cutOffFromRedis(ctx context.Context, p faultPlan) error {
	p.announce(nodeName(p.node) + " cannot reach Redis" + p.forDuration())
	return fi.w.links.Drop(ctx, p.duration, [2]int{p.node, redisNode})
}

func (fi *faultInjector) losePackets(ctx context.Context, p faultPlan) error {
	p.announce(fmt.Sprintf("%s loses %d%% of its packets%s", nodeName(p.node), p.percent, p.forDuration()))
	return fi.w.links.Loss(ctx, p.duration, p.node, p.percent)
}

func (fi *faultInjector) flapLink(ctx context.Context, p faultPlan) error {
	p.announce("the network link of " + nodeName(p.node) + " keeps going down and up" + p.forDuration())
	set := func(delta int) func() error { return func() error { return fi.w.links.Lose(ctx, p.node, delta) } }
	return fi.w.links.Flap(ctx, p.duration, p.node, set(totalLoss), set(-totalLoss))
}
