//go:build chaos

package bench

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/chaos/report"
)

// colLag shows in the output whether the machine was too busy to keep the schedule, which distorts the counts.
const colLag = "Longest lag behind the schedule (s)"

const (
	// parallelSituations leaves two cores mostly idle. All situations at once need 99 sidecars, which
	// fall behind their schedules if the machine has other work.
	parallelSituations = 3
	// faultTime is when a fault begins, counted from the first query.
	faultTime = 5 * time.Second
	// shortLifetime makes a token expire during a run. Its renewal is due after 12.3 to 13.3 s.
	shortLifetime = 20 * time.Second
	// beforeRenewal leaves a gossip fleet no time to notice a failed leader before it needs that leader.
	beforeRenewal = 12 * time.Second
	// downtime is how long a sidecar stays stopped while the others get its queries.
	downtime = 2 * time.Second
)

// faultSituation describes the faults that each backend meets in one row of the comparison.
type faultSituation struct {
	id       string // It begins the names of the processes.
	name     string
	lifetime time.Duration // Tokens last an hour if it is zero.
	usesKeys bool          // Each sidecar signs in with a private key of its own, instead of the client secret.
	rounds   []faultSchedule
	// failing has the backends with which queries must fail, which shows that the fault has taken
	// effect. With the others, no query may fail.
	failing []string
}

// faultSituations returns the rows of the comparison. The last one has a round for each outage.
func faultSituations(outages []time.Duration) []faultSituation {
	once := func(steps ...faultStep) []faultSchedule { return []faultSchedule{steps} }
	providerFails := faultStep{faultTime, (*faultFleet).beginOutage}
	var pastExpiry []faultSchedule
	for _, length := range outages {
		pastExpiry = append(pastExpiry, faultSchedule{providerFails, {faultTime + length, (*faultFleet).endOutage}})
	}
	return []faultSituation{
		{id: "none", name: "No fault, with short-lived tokens", lifetime: shortLifetime, rounds: once()},
		{id: "rolling", name: "A rolling restart", rounds: once(rollingRestart()...)},
		{id: "revoked", name: "The token is revoked", rounds: once(faultStep{faultTime, (*faultFleet).revokeTokens})},
		{
			id: "sharing", name: "The leader or Redis fails before a renewal", lifetime: shortLifetime,
			rounds: once(faultStep{beforeRenewal, (*faultFleet).killLeaderOrRedis}),
		},
		{
			id: "refused", name: "The provider withdraws one instance's key", lifetime: shortLifetime, usesKeys: true, failing: []string{"memory"},
			rounds: once(faultStep{faultTime, (*faultFleet).withdrawOneKey}),
		},
		{
			id: "one-token", name: "The provider allows one token per client", failing: []string{"memory"},
			rounds: once(faultStep{0, (*faultFleet).allowOneToken}),
		},
		{
			id: "one-restart", name: "One instance restarts while the provider is down", failing: []string{"memory"},
			rounds: once(providerFails, faultStep{faultTime, (*faultFleet).killOne}, faultStep{faultTime + downtime, (*faultFleet).startStopped}),
		},
		{
			id: "all-restart", name: "All restart at once while the provider is down", failing: []string{"gossip", "memory"},
			rounds: once(providerFails, faultStep{faultTime, (*faultFleet).restartAll}),
		},
		{id: "expiry", name: "The provider is down beyond the token's expiry", lifetime: shortLifetime, failing: report.Backends, rounds: pastExpiry},
	}
}

func rollingRestart() (steps faultSchedule) {
	for i := range faultFleetSize {
		stopTime := faultTime + time.Duration(i)*3*downtime
		stop := func(f *faultFleet) error {
			f.sidecars[i].stop()
			return nil
		}
		steps = append(steps, faultStep{stopTime, stop}, faultStep{stopTime + downtime, (*faultFleet).startStopped})
	}
	return steps
}

// benchBackends gives each backend the same faults and queries.
func benchBackends(t *testing.T) *reportSection {
	// The outages end at different phases of the backoff, which lasts about 5 s.
	outages := []time.Duration{23 * time.Second, 25 * time.Second, 27 * time.Second}
	queries := 45 * fleetQueryRate
	if *sliceFlag {
		outages = []time.Duration{18 * time.Second}
		queries = 25 * fleetQueryRate
	}
	section := &reportSection{
		title: "The backends under the same faults", about: describeFaultMethod(queries, outages), programs: []string{redisVersion(t)},
		columns: []string{colFailedQueries, colProviderRequests, colLag}, details: []string{colLag},
	}
	for situations := range slices.Chunk(faultSituations(outages), parallelSituations) {
		section.comparisons = append(section.comparisons, runSideBySide(t, situations, queries)...)
	}
	return section
}

// runSideBySide runs all rounds of the situations with all backends at the same time. That is sound
// because the fleets mostly wait, and their results are counts.
func runSideBySide(t *testing.T, situations []faultSituation, queries int) (comparisons []*benchComparison) {
	t.Helper()
	env := newBenchEnv(t)
	fleets := make([][]*faultFleet, len(situations))
	for i, situation := range situations {
		for round, schedule := range situation.rounds {
			for _, backend := range report.Backends {
				name := fmt.Sprintf("%s-round%d-%s", situation.id, round+1, backend)
				fleets[i] = append(fleets[i], env.startFaultFleet(t, name, backend, situation, schedule))
			}
		}
	}
	var all errgroup.Group
	for _, fleet := range slices.Concat(fleets...) {
		all.Go(func() error { return fleet.run(queries) })
	}
	must(t, all.Wait())
	for i, situation := range situations {
		comparisons = append(comparisons, situation.compare(t, fleets[i]))
	}
	for _, p := range env.Processes() {
		p.Kill() // Closing env would also remove the logs, which a failed benchmark prints.
	}
	return comparisons
}

// compare collects the counts of the fleets that have met the situation.
func (s faultSituation) compare(t *testing.T, fleets []*faultFleet) *benchComparison {
	t.Helper()
	c := &benchComparison{name: s.name, showsRange: true}
	for _, backend := range report.Backends {
		goal := benchGoal{candidate: "`" + backend + "`", column: colFailedQueries, hard: true}
		if slices.Contains(s.failing, backend) {
			goal.atLeast = 1
		}
		var rounds []measurements
		for _, f := range fleets {
			if f.backend != backend {
				continue
			}
			rounds = append(rounds, measurements{
				colFailedQueries: float64(len(f.failures)), colProviderRequests: float64(len(f.idp.Requests())), colLag: f.lag.Seconds(),
			})
			if len(f.failures) > 0 && goal.atLeast == 0 {
				t.Logf("%s: the first failure: %v", s.name, f.failures[0])
			}
		}
		c.addResult(goal.candidate, rounds...)
		c.goals = append(c.goals, goal)
	}
	return c
}

func describeFaultMethod(queries int, outages []time.Duration) string {
	return fmt.Sprintf("Each backend meets the same faults at the same times. Its %d sidecars get %d queries in %d s, in turn. "+
		"A stopped sidecar gets none: the others get its share, and if all are stopped, the queries wait until they listen again. "+
		"Every failed query counts, and so does every token request, including the first and those that fail.\n\n"+
		"- Faults begin after %.0f s. Tokens last an hour, or %.0f s in the situations with short-lived tokens, a renewal, a withdrawn key or an expiry.\n"+
		"- The gossip leader or the Redis server is killed just before the first renewal, and does not return. `memory` has neither, so nothing is killed there.\n"+
		"- Where a key is withdrawn, each instance has its own. With gossip it is the leader's.\n"+
		"- The limit of one token per client applies from the start.\n"+
		"- A provider that is down responds with 503. In the situations with restarts, it stays down. The one instance that restarts is killed, and with gossip it is the leader.\n"+
		"- The last situation depends on the phase of the backoff, so it shows the range for %s of %.0f to %.0f s. The others have one round.",
		faultFleetSize, queries, queries/fleetQueryRate, faultTime.Seconds(), shortLifetime.Seconds(),
		pluralize(len(outages), "outage"), slices.Min(outages).Seconds(), slices.Max(outages).Seconds())
}
