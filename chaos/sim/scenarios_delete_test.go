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

func deleteByClear(w *simWorld, in *nodeInstance) {
	w.events.add(in.String(), "clears: %v", in.manager.Clear(in.ctx))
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
