//go:build chaos

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
)

// tokenScenario is a scripted run about rejected, revoked or deleted tokens.
type tokenScenario struct {
	name    string
	o       fleetOptions
	grants  int // most acquisitions allowed; 0 means no limit
	play    func(w *simWorld)
	expect  func(w *simWorld)        // further checks after the run
	summary func(w *simWorld) string // returns the figures to log
}

// requestStats summarizes the requests to one server in a span of time.
type requestStats struct {
	total, failed, lost int // lost counts rejected uploads
	slowest             time.Duration
	lastFailureAt       time.Duration // when the last failed request ended
}

func (s requestStats) String() string {
	return fmt.Sprintf("%d of %d failed (%d of them uploads that were refused), the last at %.1f s; slowest %v", s.failed, s.total, s.lost, s.lastFailureAt.Seconds(), s.slowest)
}

func (w *simWorld) statsFor(s *fakeArchive, from, to time.Duration) (t requestStats) {
	for _, r := range w.records[s.key].requests {
		if r.excused || r.to != s.n || r.startedAt < from || r.startedAt > to {
			continue
		}
		t.total++
		t.slowest = max(t.slowest, r.finishedAt-r.startedAt)
		if r.err != nil {
			t.failed++
			t.lastFailureAt = max(t.lastFailureAt, r.finishedAt)
		}
		if r.historyRequest().Lost() {
			t.lost++
		}
	}
	return t
}

func (w *simWorld) serverX() *fakeArchive { return w.servers[0][0] }
func (w *simWorld) serverY() *fakeArchive { return w.servers[0][1] }

const endOfRun = 24 * time.Hour

// expectYUnharmed checks that no request to the second server failed or was slow.
func expectYUnharmed(w *simWorld) {
	if t := w.statsFor(w.serverY(), 0, endOfRun); t.failed > 0 || t.slowest > history.HeldBound {
		w.judge.addViolation(unharmed, "the server that accepts the token: %v", t)
	}
}

func summarizeServers(w *simWorld) string {
	return fmt.Sprintf("x: %v\ny: %v", w.statsFor(w.serverX(), 0, endOfRun), w.statsFor(w.serverY(), 0, endOfRun))
}

// expectRecovery returns a check that no request fails from the given time on.
func expectRecovery(from time.Duration) func(w *simWorld) {
	return func(w *simWorld) {
		for _, s := range w.servers[0] {
			if t := w.statsFor(s, from, endOfRun); t.failed > 0 {
				w.judge.addViolation(available, "%v after the recovery: %v", s, t)
			}
		}
	}
}

// expectRecoveryExceptUploads is like expectRecovery but tolerates rejected uploads, because each
// renewal may cost a node one.
func expectRecoveryExceptUploads(from time.Duration) func(w *simWorld) {
	return func(w *simWorld) {
		for _, s := range w.servers[0] {
			if t := w.statsFor(s, from, endOfRun); t.failed > t.lost {
				w.judge.addViolation(available, "%v after the recovery: %v", s, t)
			}
		}
	}
}

func expectBoth(a, b func(w *simWorld)) func(w *simWorld) { return func(w *simWorld) { a(w); b(w) } }

// rejectAtX returns a script in which server x rejects the current token. The provider is modified
// by change for the duration d. The server keeps rejecting that token for another 90 s after the
// provider has recovered.
func rejectAtX(d time.Duration, change func(p *fakeProvider)) func(w *simWorld) {
	return func(w *simWorld) {
		time.Sleep(10 * time.Second)
		w.withFault("refuses", true, d, func() func() {
			restore, undo := w.changeIdPTemporarily(change), w.startRejecting(0, 0, rejectOnly(w.currentGrant(0)))
			return func() {
				restore()
				w.tasks.Go(func() { time.Sleep(90 * time.Second); undo() })
			}
		})
		time.Sleep(2 * time.Minute)
	}
}

var rejectionScenarios = []tokenScenario{
	{
		name: "33a x rejects a valid token: it is replaced, and y is unaffected", o: healthyFleet(6), grants: 2,
		play: rejectAtX(time.Minute, func(*fakeProvider) {}), expect: expectYUnharmed, summary: summarizeServers,
	},
	{
		name: "33a x rejects a valid token while the provider is down: y is unaffected", o: healthyFleet(6), grants: 2,
		play:   rejectAtX(time.Minute, func(p *fakeProvider) { p.failure = idpFailure{status: 503} }),
		expect: expectBoth(expectYUnharmed, expectRecovery(150*time.Second)), summary: summarizeServers,
	},
	{
		name: "33a x rejects a valid token while no node can connect to the provider: y is unaffected", o: healthyFleet(6), grants: 2,
		play:   rejectAtX(time.Minute, func(p *fakeProvider) { p.unreachable = true }),
		expect: expectBoth(expectYUnharmed, expectRecovery(150*time.Second)), summary: summarizeServers,
	},
	{
		name: "33a x rejects a valid token while the provider is slow: y is unaffected", o: healthyFleet(6), grants: 2,
		play:   rejectAtX(time.Minute, func(p *fakeProvider) { p.latency = 8 * time.Second }),
		expect: expectBoth(expectYUnharmed, expectRecovery(150*time.Second)), summary: summarizeServers,
	},
	{
		name: "33a x rejects a valid token that the provider repeats: y is unaffected", o: healthyFleet(6), grants: 2,
		play: rejectAtX(75*time.Second, func(p *fakeProvider) { p.caches = 1 }), expect: expectYUnharmed, summary: summarizeServers,
	},
	{
		name: "33 both servers reject a valid token: one acquisition serves both", o: healthyFleet(6), grants: 2,
		play: func(w *simWorld) {
			time.Sleep(10 * time.Second)
			g := w.currentGrant(0)
			w.withFault("both-refuse", true, 40*time.Second, func() func() {
				x, y := w.startRejecting(0, 0, rejectOnly(g)), w.startRejecting(0, 1, rejectOnly(g))
				return func() { x(); y() }
			})
		},
		expect: expectRecovery(12 * time.Second), summary: summarizeServers,
	},
	{
		name: "34 both servers reject every token: few acquisitions, and immediate recovery", o: healthyFleet(6), grants: 6,
		play: func(w *simWorld) {
			time.Sleep(10 * time.Second)
			w.withFault("refuse-all", true, 3*time.Minute, func() func() { return w.startRejectingAll(0) })
			time.Sleep(30 * time.Second)
		},
		expect: expectRecovery(191 * time.Second), summary: summarizeServers,
	},
	introspectionScenario("34 both servers reject tokens while the provider restarts: the alarm ends with the outage", func(p *fakeProvider) { p.failure = idpFailure{status: 503} }),
	introspectionScenario("34 both servers reject tokens while the provider is silent: the alarm ends with the outage", func(p *fakeProvider) { p.failure = idpFailure{silent: true} }),
	permissionScenario("34 every third request to x is not allowed: the cooldown grows, and y is unaffected", unauthorized, rejectEveryThirdRequest(), 11),
	permissionScenario("34 x rejects every third attempt for no reason: y is unaffected", unauthorized, rejectEveryThirdAttempt(), 0),
	permissionScenario("33b x forbids every third request for missing permissions: the cooldown for ambiguous rejections applies", forbidden, rejectEveryThirdRequest(), 6),
	{
		name: "33b x forbids every token: few acquisitions, and y is unaffected", o: healthyFleet(6).withLifetime(time.Hour), grants: 9,
		play: func(w *simWorld) {
			w.setRejectionStyle(0, forbidden)
			time.Sleep(10 * time.Second)
			w.withFault("forbids", true, 20*time.Minute, func() func() { return w.startRejecting(0, 0, rejectEverything) })
		},
		expect: expectYUnharmed, summary: summarizeServers,
	},
	{
		name: "33d both archives are 5 s behind the provider: no replayable request fails", o: healthyFleet(3).withLifetime(time.Minute), grants: 5,
		play: acceptTokensLate(5 * time.Second), expect: expectOnlyUploadsLost, summary: summarizeServers,
	},
	{
		name: "33d an archive rejects each new token for a minute: the rejection is reported", o: healthyFleet(3).withLifetime(2 * time.Minute),
		play: acceptTokensLate(time.Minute), summary: summarizeServers,
	},
	ambiguousRejectionScenario("33b a revoked token is rejected with a 403", forbidden),
	ambiguousRejectionScenario("33b a revoked token is rejected with a redirect to the login", signIn),
	ambiguousRejectionScenario("33b a revoked token is rejected with the login page", signInPage),
}

// acceptTokensLate returns a script in which both servers reject each new token until lag after its
// grant. The first token is not affected.
func acceptTokensLate(lag time.Duration) func(w *simWorld) {
	return func(w *simWorld) {
		time.Sleep(10 * time.Second)
		w.withFault("behind", true, 150*time.Second, func() func() {
			x, y := w.startRejecting(0, 0, w.rejectYoungerThan(lag)), w.startRejecting(0, 1, w.rejectYoungerThan(lag))
			return func() { x(); y() }
		})
	}
}

// expectOnlyUploadsLost checks that only uploads fail, at most one per node and new token.
func expectOnlyUploadsLost(w *simWorld) {
	for _, s := range w.servers[0] {
		if t := w.statsFor(s, 0, endOfRun); t.failed > t.lost || t.lost > w.o.nodes*(len(w.idp.grants)-1) {
			w.judge.addViolation(available, "%v: %v", s, t)
		}
	}
}

// permissionScenario returns a scenario in which a server rejects some requests regardless of their
// token.
func permissionScenario(name string, style rejectionStyle, rule rejectionRule, grants int) tokenScenario {
	return tokenScenario{
		name: name, o: healthyFleet(6).withLifetime(time.Hour), grants: grants,
		play: func(w *simWorld) {
			w.setRejectionStyle(0, style)
			time.Sleep(10 * time.Second)
			w.withFault("rights", true, 10*time.Minute, func() func() { return w.startRejecting(0, 0, rule) })
		},
		expect: expectYUnharmed, summary: summarizeServers,
	}
}

// ambiguousRejectionScenario returns a scenario in which a token is revoked and the servers reject
// it in the given style.
func ambiguousRejectionScenario(name string, style rejectionStyle) tokenScenario {
	return tokenScenario{
		name: name, o: healthyFleet(6), grants: 2,
		play: func(w *simWorld) {
			w.setRejectionStyle(0, style)
			time.Sleep(20 * time.Second)
			w.instantFault("void", true, func() { w.revokeKey(0) })
			time.Sleep(30 * time.Second)
		},
		expect: expectRecovery(30 * time.Second), summary: summarizeServers,
	}
}

func (s tokenScenario) run(t *testing.T) *simWorld {
	return simulate(t, s.o, func(w *simWorld) { s.play(w); w.endFaults() }, s.checkLimits)
}

func (s tokenScenario) checkLimits(w *simWorld) {
	if n := len(w.idp.grants); s.grants > 0 && n > s.grants {
		w.judge.addViolation(once, "%d acquisitions, at most %d are needed", n, s.grants)
	}
	if s.expect != nil {
		s.expect(w)
	}
}

func TestScripts_RejectedTokensAreReplaced(t *testing.T) {
	for _, r := range tokenScenarios() {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			w := r.run(t)
			t.Logf("%d acquisitions, %d calls, %d uploads lost", len(w.idp.grants), w.idp.calls, w.countLostUploads())
			if r.summary != nil {
				t.Log(strings.TrimSpace(r.summary(w)))
			}
		})
	}
}
