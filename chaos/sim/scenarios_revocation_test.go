//go:build chaos

package sim

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// tokenScenarios returns all scenarios about rejected, revoked and deleted tokens.
func tokenScenarios() []tokenScenario {
	return slices.Concat(rejectionScenarios, revocationScenarios, deleteScenarios)
}

// expectSuccessWithin returns a check that every request to a server that starts after at succeeds
// within wait, which allows for one call to the provider. Rejected uploads that cannot be replayed
// are exempt.
func expectSuccessWithin(which func(w *simWorld) *fakeArchive, at, wait time.Duration) func(w *simWorld) {
	return func(w *simWorld) {
		for _, r := range w.records[0].requests {
			if s := which(w); r.excused || r.to != s.n || r.startedAt < at || r.historyRequest().Lost() {
				continue
			}
			if took := r.finishedAt - r.startedAt; r.err != nil || took > wait {
				w.judge.addViolation(available, "%v: the request of %v at %.1f s took %v: %v; in all %v", which(w), r.in, r.startedAt.Seconds(), took, r.err, w.statsFor(which(w), at, endOfRun))
				return
			}
		}
	}
}

// invalidateToken deletes a key's token at an instance, as an operator would. The instance then
// acquires a new one.
func (w *simWorld) invalidateToken(in *nodeInstance, k int) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	w.recordDropOfEarlierSecrets(in, k)
	_, _, err := in.clients[k][0].source.Invalidate(ctx)
	w.events.add(in.String(), "has invalidated the token of key %d: %v", k, err)
}

// runPartitioned splits the fleet in two for long enough that each half renews its token. It calls
// before shortly before the partition heals.
func runPartitioned(w *simWorld, before func()) {
	time.Sleep(5 * time.Second)
	w.withFault("halves", false, 100*time.Second, func() func() {
		undo := w.addLinkFault(cutLinks(differentParity))
		w.tasks.Go(func() { time.Sleep(98 * time.Second); before() })
		return undo
	})
}

var revocationScenarios = []tokenScenario{
	{
		name: "x rejects every token for 20 min, then the token is revoked: y recovers with one token request", o: healthyFleet(6).withLifetime(time.Hour).modified(func(o *fleetOptions) { o.latency = 2 * time.Second }), grants: 11,
		play: func(w *simWorld) {
			time.Sleep(10 * time.Second)
			w.withFault("refuses-all", true, 20*time.Minute, func() func() { return w.startRejecting(0, 0, rejectEverything) })
			w.instantFault("void", true, func() { w.revokeKey(0) })
			time.Sleep(10 * time.Minute)
		},
		expect: expectSuccessWithin((*simWorld).serverY, 0, 3*time.Second), summary: summarizeServers,
	},
	{
		name: "33 the provider takes 5 s to replace a revoked token: ten nodes and their uploads", o: healthyFleet(10).modified(func(o *fleetOptions) { o.latency, o.uploadShare = 5*time.Second, 0.5 }), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(20 * time.Second)
			w.instantFault("void", true, func() { w.revokeKey(0) })
			time.Sleep(20 * time.Second)
		},
		expect: func(w *simWorld) {
			expectSuccessWithin((*simWorld).serverY, 0, 6*time.Second)(w)
			if n := w.countLostUploads(); n > maxLostUploads {
				w.judge.addViolation(unharmed, "%d uploads were lost, want at most %d", n, maxLostUploads)
			}
		},
		summary: func(w *simWorld) string {
			return fmt.Sprintf("%d uploads lost\n%s", w.countLostUploads(), summarizeServers(w))
		},
	},
	{
		name: "two halves, and both tokens are revoked when the partition heals", o: healthyFleet(6).withLifetime(90 * time.Second), grants: 5,
		play: func(w *simWorld) {
			runPartitioned(w, func() {})
			w.instantFault("void", true, func() { w.revokeKey(0) })
			time.Sleep(20 * time.Second)
		},
		expect: expectSuccessWithin((*simWorld).serverY, 107*time.Second, 3*time.Second), summary: summarizeServers,
	},
	{
		name: "two halves, one token is revoked before the partition heals and the other after", o: healthyFleet(6).withLifetime(90 * time.Second), grants: 5,
		play: func(w *simWorld) {
			runPartitioned(w, func() {
				w.setIdP(func(p *fakeProvider) {
					for i := 0; i < w.o.nodes; i += 2 {
						p.blocked[i]++
					}
				})
				w.mu.Lock()
				defer w.mu.Unlock()
				for _, g := range w.idp.grants {
					if g.requester.node.i%2 == 0 && g.isValid(w.now()) {
						w.revokeGrant(g)
					}
				}
			})
			time.Sleep(time.Second)
			w.setIdP(func(p *fakeProvider) { clear(p.blocked) })
			w.instantFault("void", true, func() { w.revokeKey(0) })
			time.Sleep(40 * time.Second)
		},
		expect: expectSuccessWithin((*simWorld).serverY, 108*time.Second, 12*time.Second), summary: summarizeServers,
	},
	{
		name: "an isolated leader comes back with a newer but revoked token: it is replaced at once", o: healthyFleet(6), grants: 5,
		play: revokedTokenWins, summary: summarizeServers,
	},
	{
		name: "the token is revoked during its renewal: the renewed token is used", o: healthyFleet(6).withLifetime(time.Minute), grants: 2,
		play: func(w *simWorld) {
			duringRefresh(w, func(old *tokenGrant) { w.revokeGrant(old) })
			time.Sleep(20 * time.Second)
		},
		expect: expectBoth(expectSuccessWithin((*simWorld).serverY, 0, 6*time.Second), expectSuccessWithin((*simWorld).serverX, 0, 6*time.Second)), summary: summarizeServers,
	},
	{
		name: "a pending renewal yields a revoked token: no cooldown delays its replacement", o: healthyFleet(6).withLifetime(time.Minute), grants: 3,
		play: func(w *simWorld) {
			duringRefresh(w, func(*tokenGrant) {
				for _, g := range w.idp.grants {
					w.revokeGrant(g)
				}
			})
			time.Sleep(20 * time.Second)
		},
		expect: expectBoth(expectSuccessWithin((*simWorld).serverY, 0, 12*time.Second), expectSuccessWithin((*simWorld).serverX, 0, 12*time.Second)), summary: summarizeServers,
	},
	{
		name: "a token is revoked as it is granted: another follows within seconds", o: healthyFleet(6), grants: 3,
		play: func(w *simWorld) {
			time.Sleep(20 * time.Second)
			w.instantFault("void", true, func() { w.revokeKey(0); w.setIdP(func(p *fakeProvider) { p.revokeNext = 1 }) })
			time.Sleep(time.Minute)
		},
		expect: expectRecovery(26 * time.Second), summary: summarizeServers,
	},
	{
		name: "a revoked token after a lost confirmation: y does not wait for the cooldown of x", o: healthyFleet(6), grants: 3,
		play: loseConfirmation, expect: expectBoth(expectSuccessWithin((*simWorld).serverY, 0, 3*time.Second), expectRecovery(55*time.Second)), summary: summarizeServers,
	},
	{
		name: "A, A, A: x rejects for three minutes a token that the provider repeats, y is unaffected", o: healthyFleet(6), grants: 2,
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.caches = 1 })
			time.Sleep(10 * time.Second)
			w.withFault("refuses", true, 3*time.Minute, func() func() { return w.startRejecting(0, 0, rejectOnly(w.currentGrant(0))) })
			time.Sleep(10 * time.Second)
		},
		expect: expectBoth(expectYUnharmed, expectBoth(expectRecovery(191*time.Second), expectMaxCalls(8))), summary: summarizeServers,
	},
	{
		name: "A, B, A, B: two caching nodes behind a balancer, x rejects the token of one", o: healthyFleet(6), grants: 5,
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.caches = 2 })
			time.Sleep(10 * time.Second)
			w.withFault("refuses", true, 6*time.Minute, func() func() { return w.startRejecting(0, 0, rejectOnly(w.currentGrant(0))) })
			time.Sleep(10 * time.Second)
		},
		expect: expectBoth(expectYUnharmed, expectBoth(expectSuccessWithin((*simWorld).serverX, 0, 3*time.Second), expectMaxCalls(16))), summary: summarizeServers,
	},
	{
		name: "A, A, A: the provider repeats a revoked token for a minute", o: healthyFleet(6), grants: 2,
		play: func(w *simWorld) {
			w.setIdP(func(p *fakeProvider) { p.caches, p.repeatsRevoked = 1, true })
			time.Sleep(10 * time.Second)
			w.withFault("void", true, time.Minute, func() func() {
				w.revokeKey(0)
				return func() { w.setIdP(func(p *fakeProvider) { p.caches, p.repeatsRevoked = 0, false }) }
			})
			time.Sleep(3 * time.Minute)
		},
		expect: expectBoth(expectRecovery(160*time.Second), expectMaxCalls(8)), summary: summarizeServers,
	},
}

// maxLostUploads is how many uploads ten nodes may lose if the provider takes 5 s to replace a
// revoked token: one each, before the node learns of the rejection. Ten runs lost 4 to 7. For
// comparison, discarding a rejected token fleet-wide lost 0 to 5, and letting an upload wait at
// most 3 s lost 38.
const maxLostUploads = 10

func expectMaxCalls(limit int) func(w *simWorld) {
	return func(w *simWorld) {
		if w.idp.calls > limit {
			w.judge.addViolation(cooldown, "%d token requests, want at most %d", w.idp.calls, limit)
		}
	}
}

// duringRefresh waits for the first refresh, makes it take 5 s, and calls act in the middle of it.
func duringRefresh(w *simWorld, act func(old *tokenGrant)) {
	time.Sleep(30 * time.Second)
	old := w.currentGrant(0)
	w.setIdP(func(p *fakeProvider) { p.latency = 5 * time.Second })
	for w.currentGrant(0) == old {
		time.Sleep(100 * time.Millisecond)
	}
	time.Sleep(2 * time.Second)
	w.instantFault("void", true, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		act(old)
	})
	time.Sleep(4 * time.Second)
	w.setIdP(func(p *fakeProvider) { p.latency = w.o.latency })
}

// loseConfirmation lets a single node report a rejection and get a replacement, and kills the node
// during its retry. No other node therefore learns that the replacement was accepted.
func loseConfirmation(w *simWorld) {
	time.Sleep(20 * time.Second)
	w.suspendLoad(true)
	time.Sleep(time.Second)
	far := w.leaderOrder(0)[5]
	w.serverX().responseDelay = 200 * time.Millisecond
	w.instantFault("void", true, func() { w.revokeKey(0) })
	w.tasks.Go(func() { far.queryFirstServer(0) }) // rejected at 0.2 s, new token at 0.3 s, accepted at 0.5 s
	time.Sleep(400 * time.Millisecond)
	w.instantFault("kill", false, func() { far.node.stop(kill) }) // The node is not restarted, because a new instance might become the leader and would not know of the cooldown.
	time.Sleep(5 * time.Second)
	w.serverX().responseDelay = 0
	w.suspendLoad(false)
	time.Sleep(5 * time.Second)
	w.instantFault("void", true, func() { w.revokeKey(0) })
	w.mu.Lock()
	w.judge.deniedAt[w.serverX()] = w.now() // Tell the judge that the cooldown still applies, because no surviving node knows that the replacement was accepted.
	w.mu.Unlock()
	time.Sleep(time.Minute)
}

// revokedTokenWins isolates the leader and lets it get one generation ahead, with a replacement
// that it never sends. The other nodes then acquire a token, which revokes that replacement. The
// partition heals at 30 s. Only server x is used.
//
// The leader's cooldown lasts until 50 s, and the others can end it only when the leader is a member
// again. That usually takes milliseconds, but can take until their next join round.
func revokedTokenWins(w *simWorld) {
	const rejoinedBy = 45 * time.Second
	const recoveryAfterRejoin = 2 * time.Second
	time.Sleep(10 * time.Second)
	all := w.leaderOrder(0)
	use := func(users []*nodeInstance, until time.Duration) {
		for ; w.now() < until; time.Sleep(time.Second) {
			for _, in := range users {
				_ = in.queryFirstServer(0)
			}
		}
	}
	w.suspendLoad(true)
	w.setIdP(func(p *fakeProvider) { p.singleToken = true })
	w.withFault("alone", false, 0, func() func() {
		leader := all[0]
		undo := w.addLinkFault(cutLinks(func(i, j int) bool { return i == leader.node.i || j == leader.node.i }))
		w.invalidateToken(leader, 0)
		use(all[:1], 20*time.Second)
		w.revokeKey(0)
		_ = leader.sendRequest(0, 0, true) // an upload is not retried
		time.Sleep(2 * time.Second)
		use(all[1:], 30*time.Second)
		return undo
	})
	missesMembers := func(in *nodeInstance) bool { return len(in.cluster.Members()) < len(all) }
	for slices.ContainsFunc(all, missesMembers) && w.now() < rejoinedBy {
		use(all, w.now()+time.Second)
	}
	recoveredBy := w.now() + recoveryAfterRejoin
	use(all, time.Minute)
	w.mu.Lock()
	defer w.mu.Unlock()
	expectRecovery(recoveredBy)(w)
}
