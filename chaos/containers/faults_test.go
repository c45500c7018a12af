//go:build chaos

package containers

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/idptest"
)

// faultPlan is one scheduled fault.
type faultPlan struct {
	kind     faultKind
	after    time.Duration // start time, counted from the start of the storm
	duration time.Duration
	node     int  // the target node
	leader   bool // target the current leader instead of node
	isolated int  // the node that a partition separates from the others
	percent  int  // packet loss rate; a one-way drop uses it to pick the second node

	// announce prints and records what the fault does. A fault calls it once, when it has its target
	// and can no longer be skipped.
	announce func(what string)
}

// forDuration returns the end of an announcement, such as " for 3 s". It is empty for a fault without
// a duration.
func (p faultPlan) forDuration() string {
	if p.duration == 0 {
		return ""
	}
	return " for " + formatSeconds(p.duration)
}

// faultKind describes a kind of fault and how to inject it.
type faultKind struct {
	name        string
	rows        string // row numbers in the fault tables of chaos/faults.md
	weight      int
	minDuration time.Duration
	maxDuration time.Duration
	backends    []string // the backends that it applies to; empty means all
	inject      func(s *faultInjector, ctx context.Context, p faultPlan) error
}

// faultKinds returns all kinds of faults. The weights make common faults frequent. A kind whose
// injection is skipped is dealt again, until it has been injected once.
func faultKinds() []faultKind {
	const s = time.Second
	gossip, redis := []string{"gossip"}, []string{"redis"}
	return []faultKind{
		{"kill", "1-3", 4, s / 2, 5 * s, nil, (*faultInjector).killNode},
		{"pause", "4, 5", 4, s, 12 * s, nil, (*faultInjector).freezeNode},
		{"restart", "7", 3, 0, 2 * s, nil, (*faultInjector).restartNode},
		{"rolled back and upgraded", "8, 19", 1, 0, 0, nil, (*faultInjector).rollBackAndUpgrade},
		{"restart of the whole fleet", "9", 1, 0, 0, nil, (*faultInjector).restartAll},
		{"network disconnected", "49, 50", 3, 2 * s, 10 * s, nil, (*faultInjector).disconnectNode},
		{"partition", "10, 11", 3, 3 * s, 15 * s, nil, (*faultInjector).partitionFleet},
		{"one-way drop", "12", 2, 2 * s, 12 * s, nil, (*faultInjector).dropOneDirection},
		{"link flapping 2 s / 2 s", "13", 1, 8 * s, 12 * s, nil, (*faultInjector).flapLink},
		{"packet loss 1-30%", "14", 2, 3 * s, 12 * s, nil, (*faultInjector).losePackets},
		{"provider refuses connections", "22", 2, 2 * s, 6 * s, nil, (*faultInjector).stopProviderListening},
		{"provider out of reach", "22", 1, 2 * s, 6 * s, nil, (*faultInjector).dropProviderTraffic},
		{"provider slow", "23", 2, 3 * s, 8 * s, nil, providerResponseFault("responds slowly", idptest.Response{Delay: 3 * s})},
		{"provider throttles", "24", 2, 2 * s, 5 * s, nil, providerResponseFault("throttles token requests", idptest.Response{Kind: idptest.Throttle, RetryAfter: "3"})},
		{"provider refuses one or two Orthancs", "24b", 1, renewalAge, renewalAge + 5*s, []string{"gossip", "redis"}, (*faultInjector).refuseNodes},
		{"provider 503", "25", 1, 2 * s, 5 * s, nil, providerResponseFault("responds with HTTP 503", idptest.Response{Kind: idptest.Refuse, Status: 503, Error: "temporarily_unavailable"})},
		{"provider resets", "25", 1, 2 * s, 5 * s, nil, providerResponseFault("resets connections", idptest.Response{Kind: idptest.Reset})},
		{"certificate expired", "25", 2, 2 * s, 6 * s, nil, (*faultInjector).expireCertificate},
		{"provider answers HTML", "26", 1, 2 * s, 5 * s, nil, providerResponseFault("sends HTML instead of tokens", idptest.Response{Kind: idptest.HTML})},
		{"token revoked", "33", 3, 0, 0, nil, (*faultInjector).revokeTokens},
		{"client secret rotated", "36", 1, 0, 0, nil, (*faultInjector).rotateClientSecret},
		{"gossip key rotated", "18", 1, 0, 0, gossip, (*faultInjector).rotateGossipKey},
		{"a stranger's container", "17, 54", 1, 4 * s, 8 * s, gossip, (*faultInjector).startOutsider},
		{"Redis killed", "37", 3, s, 8 * s, redis, (*faultInjector).killRedis},
		{"Redis paused", "38", 3, s, 8 * s, redis, (*faultInjector).pauseRedis},
		{"Redis failed over", "39", 2, 0, 0, redis, (*faultInjector).forceFailover},
		{"all of Redis killed", "37", 1, 3 * s, 8 * s, redis, (*faultInjector).killAllRedis},
		{"Redis takes no writes", "40", 1, 3 * s, 8 * s, redis, redisSettingFault("rejects writes", "min-replicas-to-write", "9", "0")},
		{"Redis out of memory", "41", 1, 3 * s, 8 * s, redis, redisSettingFault("is out of memory", "maxmemory", "1", "0")},
		{"Redis evicts", "42", 1, 0, 0, redis, (*faultInjector).evictAllKeys},
		{"Redis wants another password", "43", 1, 3 * s, 8 * s, redis, (*faultInjector).changeRedisPassword},
		{"Redis denies commands", "43", 1, 3 * s, 8 * s, redis, (*faultInjector).denyRedisCommands},
		{"Redis shows another database", "43", 1, 3 * s, 8 * s, redis, (*faultInjector).swapDatabase},
		{"Redis out of one node's reach", "37", 2, 2 * s, 10 * s, redis, (*faultInjector).cutOffFromRedis},
	}
}

// newDeck returns a deck of the fault kinds that apply to a backend.
func newDeck(rng *rand.Rand, backend string) *storm.Deck[faultKind] {
	all := slices.DeleteFunc(faultKinds(), func(k faultKind) bool { return len(k.backends) > 0 && !slices.Contains(k.backends, backend) })
	return storm.NewDeck(rng, all, func(k faultKind) int { return k.weight })
}

// drawSchedule draws the n faults of one storm.
func drawSchedule(rng *rand.Rand, d *storm.Deck[faultKind], n int) []faultPlan {
	plans := make([]faultPlan, n)
	for i := range plans {
		k := d.Deal()
		plans[i] = faultPlan{
			kind: k, after: storm.Between(rng, 0, stormLength), duration: storm.Between(rng, k.minDuration, k.maxDuration),
			node: rng.IntN(orthancCount), leader: rng.IntN(2) == 0, isolated: rng.IntN(orthancCount), percent: 1 + rng.IntN(30),
		}
	}
	return plans
}
