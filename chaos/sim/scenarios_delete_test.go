//go:build chaos

package sim

import (
	"fmt"
	"time"

	"orthanc-oauth/backend"
)

// assertNotSent records a violation if the token is sent to any server after the given time.
func assertNotSent(w *simWorld, g *tokenGrant, from time.Duration) {
	for _, r := range w.records[g.key].requests {
		for _, s := range r.attempts {
			if s.g == g && s.at > from && !r.excused {
				w.judge.addViolation(deleted, "%v sends %v at %.1f s, although its delete has been known since %.1f s", r.in, g, s.at.Seconds(), from.Seconds())
				return
			}
		}
	}
}

// deleteDuringPartition returns a scenario that splits the fleet in two for a minute. During the
// split, it applies meanwhile to the provider and then deletes the token through a node of one
// half.
func deleteDuringPartition(name string, grants int, delete func(w *simWorld, in *nodeInstance), meanwhile func(p *fakeProvider), expect func(w *simWorld)) tokenScenario {
	var first *tokenGrant
	const heal = 65 * time.Second
	return tokenScenario{
		name: name, o: healthyFleet(6), grants: grants,
		play: func(w *simWorld) {
			time.Sleep(5 * time.Second)
			first = w.currentGrant(0)
			w.withFault("halves", false, time.Minute, func() func() {
				undo := w.addLinkFault(cutLinks(differentParity))
				w.tasks.Go(func() {
					time.Sleep(20 * time.Second)
					w.setIdP(meanwhile)
					delete(w, w.nodes[0].runningInstance())
				})
				return undo
			})
			time.Sleep(20 * time.Second)
			w.setIdP(func(p *fakeProvider) { p.failure, p.caches = idpFailure{}, 0 })
			time.Sleep(90 * time.Second)
		},
		expect: func(w *simWorld) { assertNotSent(w, first, heal+faultTail); expect(w) }, summary: summarizeServers,
	}
}

func deleteByInvalidate(w *simWorld, in *nodeInstance) { w.invalidateToken(in, 0) }

func deleteByClear(w *simWorld, in *nodeInstance) { w.clearTokens(in) }

// deleteAfterNewSecret returns a scenario in which the provider refuses a new secret, so that all
// nodes still use the token of the old one when it is deleted.
func deleteAfterNewSecret(name string, delete func(w *simWorld, in *nodeInstance)) tokenScenario {
	var first *tokenGrant
	var deletedAt time.Duration
	return tokenScenario{
		name: name, o: healthyFleet(4), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(5 * time.Second)
			first = w.currentGrant(0)
			w.withFault("new-secret", false, 10*time.Second, func() func() {
				accept := w.replaceSecret(0, time.Second, true)
				delete(w, w.nodes[1].runningInstance())
				deletedAt = w.now()
				return accept
			})
			time.Sleep(90 * time.Second)
		},
		expect: func(w *simWorld) { assertNotSent(w, first, deletedAt) }, summary: summarizeServers,
	}
}

// manyKeysFleet returns a fleet with a slow provider, in which a script sends all requests.
func manyKeysFleet(nodes, keys int) fleetOptions {
	o := healthyFleet(nodes)
	o.keys = keys
	o.latency = 3 * time.Second
	o.requestInterval = 0
	return o
}

var deleteScenarios = []tokenScenario{
	{
		name: "a delete through one node: all nodes drop the token, one acquisition", o: healthyFleet(6), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(20 * time.Second)
			w.instantFault("delete", true, func() { w.invalidateToken(w.nodes[3].runningInstance(), 0) })
			time.Sleep(20 * time.Second)
		},
		expect: expectRecovery(0), summary: summarizeServers,
	},
	deleteDuringPartition("a delete in one of two halves: the other half drops the token when the partition heals", 2, deleteByInvalidate, func(*fakeProvider) {}, expectRecovery(0)),
	deleteDuringPartition("a clear in one of two halves: the other half drops the token when the partition heals", 2, deleteByClear, func(*fakeProvider) {}, expectRecovery(0)),
	deleteDuringPartition("a delete in one of two halves, the provider is down: the other half's token does not come back", 2, deleteByInvalidate,
		func(p *fakeProvider) { p.failure = idpFailure{status: 503} }, expectRecovery(150*time.Second)),
	deleteAfterNewSecret("new secret: invalidate deletes the token of the old one", deleteByInvalidate),
	deleteAfterNewSecret("new secret: clear deletes the token of the old one", deleteByClear),
	{
		name: "new secret: a delete that waits for a hung peer has already ended the token of the old one", o: healthyFleet(4), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(5 * time.Second)
			w.withFault("new-secret", false, 10*time.Second, func() func() {
				accept := w.replaceSecret(0, time.Second, true)
				w.withFault("pause", false, time.Second, func() func() {
					w.nodes[2].addPause(1)
					deleter := w.nodes[1].runningInstance()
					w.deleteInBackground(deleter, 0, false)
					time.Sleep(time.Millisecond)
					deleter.queryFirstServer(0)
					return func() { w.nodes[2].addPause(-1) }
				})
				return accept
			})
			time.Sleep(90 * time.Second)
		},
		expect: expectRecovery(60 * time.Second), summary: summarizeServers,
	},
	{
		name: "all seeds restart before a delete: the other node's token does not come back",
		o:    healthyFleet(3).modified(func(o *fleetOptions) { o.seedPeers = 2 }),
		play: func(w *simWorld) {
			for range 3 { // The fleet's generation rises above that of a new fleet.
				time.Sleep(2 * time.Second)
				w.instantFault("delete", true, func() { w.invalidateToken(w.nodes[2].runningInstance(), 0) })
			}
			w.withFault("seeds", false, 40*time.Second, func() func() { return w.stopSeeds(0, false) })
			time.Sleep(40 * time.Second)
		},
		expect: expectRecovery(0), summary: summarizeServers,
	},
	{
		name: "a clear with a hung peer: 50 tokens are deleted on all others in time", o: manyKeysFleet(3, 50), grants: 50,
		play: func(w *simWorld) {
			w.queryAllKeys()
			time.Sleep(30 * time.Second)
			w.withFault("pause", false, 10*time.Second, func() func() {
				w.nodes[2].addPause(1)
				w.clearTokens(w.nodes[0].runningInstance())
				return func() { w.nodes[2].addPause(-1) }
			})
		},
		expect: expectRecovery(0),
	},
	{
		name: "200 keys at once and a slow provider: 200 acquisitions", o: manyKeysFleet(5, 200), grants: 200,
		play: func(w *simWorld) {
			time.Sleep(30 * time.Second)
			w.queryAllKeys()
		},
		expect: expectBoth(expectRecovery(0), expectMaxCalls(200)),
	},
	{
		name: "the provider grants the same bytes again after a delete: they are served", o: healthyFleet(6), grants: 1,
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.caches = 1 })
			time.Sleep(20 * time.Second)
			w.instantFault("delete", true, func() { w.invalidateToken(w.nodes[3].runningInstance(), 0) })
			time.Sleep(20 * time.Second)
		},
		expect: expectBoth(expectRecovery(0), expectMaxCalls(4)), summary: summarizeServers,
	},
	{
		name: "one live token per client: a fleet loses at most one upload of each node to a renewal", o: healthyFleet(3).withLifetime(20 * time.Second), grants: 7,
		play:   func(w *simWorld) { w.setIdP(func(p *fakeProvider) { p.singleToken = true }); time.Sleep(time.Minute) },
		expect: expectBoth(expectReplayableSucceed((*simWorld).serverX), expectReplayableSucceed((*simWorld).serverY)), summary: summarizeServers,
	},
	{
		name: "one live token per client: a fleet in halves", o: healthyFleet(6).withLifetime(time.Minute),
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.singleToken = true })
			time.Sleep(5 * time.Second)
			w.withFault("halves", false, 90*time.Second, func() func() { return w.addLinkFault(cutLinks(differentParity)) })
			time.Sleep(45 * time.Second)
		},
		expect: expectRecoveryExceptUploads(130 * time.Second), summary: summarizeServers,
	},
	{
		name: "one live token per client: three nodes that cannot reach one another revoke each other's token", o: healthyFleet(3),
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.singleToken = true })
			w.withFault("alone", false, time.Minute, func() func() {
				return w.addLinkFault(cutLinks(func(int, int) bool { return true }))
			})
			time.Sleep(time.Minute)
		},
		expect: expectRecovery(100 * time.Second),
		summary: func(w *simWorld) string {
			return fmt.Sprintf("apart: x %v\napart: y %v\n%s", w.statsFor(w.serverX(), 0, time.Minute), w.statsFor(w.serverY(), 0, time.Minute), summarizeServers(w))
		},
	},
}

// expectReplayableSucceed returns a check that no replayable request to a server fails.
func expectReplayableSucceed(which func(w *simWorld) *fakeArchive) func(w *simWorld) {
	return expectSuccessWithin(which, 0, backend.FlightBudget)
}
