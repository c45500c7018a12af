//go:build chaos

package bench

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// benchStartup measures how long a sidecar takes until it is live.
func benchStartup(t *testing.T) *reportSection {
	const live = "until it answers, s"
	env := newBenchEnv(t)
	usersLine(t) // compute the hash now, so that it is not measured
	out := &reportSection{
		title: "Start a sidecar", columns: []string{live}, missReason: startMissReason,
		about: "Each server has its own client at the provider.",
	}
	for _, n := range []int{1, maxClients} {
		servers, turns := env.serversWithOwnClients(t, "https://archive.example", n), 0
		c := &benchComparison{name: fmt.Sprint("servers: ", n), noWarmup: true, goals: []benchGoal{{candidate: product, column: live, atMost: 0.3}}}
		c.candidates = []benchCandidate{{product, func(t *testing.T) measurements {
			turns++
			began := time.Now()
			sidecar := env.startSidecar(t, fmt.Sprint("ours-", n, "-", turns), os.Getenv(binaryVar), servers)
			defer sidecar.Stop()
			return measurements{live: time.Since(began).Seconds()}
		}}}
		c.runRounds(t, roundCount())
		out.comparisons = append(out.comparisons, c)
	}
	return out
}

// serversWithOwnClients returns n servers, each with its own client and secret file.
func (e *benchEnv) serversWithOwnClients(t *testing.T, url string, n int) map[string]any {
	t.Helper()
	servers := map[string]any{}
	for i := range n {
		server := e.serverConfig(url)
		server["ClientId"] = clientID(i)
		server["ClientSecretFile"] = e.writeFile(t, fmt.Sprint("client-secret-", i), []byte(clientSecret))
		servers[fmt.Sprint("archive-", i)] = server
	}
	return servers
}

// idleScenarios are the set-ups that benchIdle measures, each in its own process.
var idleScenarios = []struct {
	name string
	set  func(*testing.T, *benchEnv) idleScenario
}{
	{"1 server", standaloneScenario(1)},
	{"50 servers", standaloneScenario(50)},
	{"200 servers", standaloneScenario(200)},
	{"1,000 callers", thousandCallersScenario},
	{"3 members", gossipFleetScenario(3)},
	{"10 members", gossipFleetScenario(10)},
	{"50 members", gossipFleetScenario(50)},
	{"200 members", gossipFleetScenario(200)},
}

// These are the columns of the table of idle processes.
const (
	colIdleCPU   = "processor time, ms a second"
	colBytesSent = "bytes sent a second"
)

// settleTime is how long the scenarios run before they are measured. During that time, members are
// still opening the connections that they then keep.
const settleTime = 100 * time.Second

// benchIdle measures idle processes. The scenarios start one after the other but are measured at
// the same time, because idle processes do not compete for the processor.
func benchIdle(t *testing.T) *reportSection {
	all := make([]*scenarioRunner, len(idleScenarios))
	for i, s := range idleScenarios {
		all[i] = startScenario(t, s.name)
		all[i].awaitReady(t)
	}
	time.Sleep(settleTime)
	for _, runner := range all {
		must(t, runner.measure.Close())
	}
	out := &reportSection{
		title: "Leave instances idle", columns: []string{colMemory, colIdleCPU, colBytesSent}, wide: true, missReason: idleMissReason,
		about: fmt.Sprintf("Measured for %.0f s after one use. Memory includes program text. Bytes are without the headers of IP, TCP and UDP.", measurePeriod.Seconds()),
	}
	for i, runner := range all {
		c := &benchComparison{name: idleScenarios[i].name}
		if c.name == "50 members" {
			c.goals = []benchGoal{{candidate: kindSidecar, column: colBytesSent, atMost: 1000}, {candidate: kindSidecar, column: colIdleCPU, atMost: 2}}
		}
		found := runner.readMeasurements(t)
		for _, name := range []string{kindSidecar, kindPlugin, kindPlainOrthanc} {
			if results := found[name]; results != nil {
				c.addResult(name, results)
			}
		}
		out.comparisons = append(out.comparisons, c)
	}
	return out
}
