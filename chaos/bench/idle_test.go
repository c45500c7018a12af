//go:build chaos

package bench

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"
)

// benchStartup measures how long a sidecar takes until it is live.
func benchStartup(t *testing.T) *reportSection {
	const live = "Time until it responds (s)"
	env := newBenchEnv(t)
	usersLine(t) // compute the hash now, so that it is not measured
	out := &reportSection{
		title: "Start a sidecar", columns: []string{live},
		about: "The time runs from the start of the process to the first response of its `live` route. Each configured server has its own OAuth2 client. The cache backend is `memory`, which derives no keys.",
	}
	for _, n := range []int{1, maxClients} {
		servers, turns := env.serversWithOwnClients(t, "https://archive.example", n), 0
		c := &benchComparison{name: pluralize(n, "server"), noWarmup: true}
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
	name    string
	set     func(*testing.T, *benchEnv) idleScenario
	isFleet bool
}{
	{"1 server", standaloneScenario(1), false},
	{"50 servers", standaloneScenario(50), false},
	{"200 servers", standaloneScenario(200), false},
	{"1,000 connections", thousandCallersScenario, false},
	{"3 instances", gossipFleetScenario(3), true},
	{"10 instances", gossipFleetScenario(10), true},
	{"50 instances", gossipFleetScenario(50), true},
	{"200 instances", gossipFleetScenario(200), true},
}

// These are the columns of the table of idle processes.
const (
	colIdleCPU   = "CPU time (ms per second)"
	colBytesSent = "Traffic sent (bytes per second)"
)

// settleTime is how long a gossip fleet runs before it is measured. During that time, its members
// are still opening the connections that they then keep.
const settleTime = 100 * time.Second

// benchIdle measures idle processes. The scenarios start one after the other but are measured at
// the same time, because idle processes do not compete for the processor. The fleets start first,
// so that they settle while the other scenarios start.
func benchIdle(t *testing.T) *reportSection {
	all := make([]*scenarioRunner, len(idleScenarios))
	var settled time.Time
	for i, s := range slices.Backward(idleScenarios) {
		all[i] = startScenario(t, s.name)
		all[i].awaitReady(t)
		if s.isFleet {
			settled = time.Now().Add(settleTime)
		}
	}
	time.Sleep(time.Until(settled))
	for _, runner := range all {
		must(t, runner.measure.Close())
	}
	out := &reportSection{
		title: "Resource use of an idle instance", columns: []string{colMemory, colIdleCPU, colBytesSent}, wide: true, programs: []string{orthancVersion(t)},
		about: fmt.Sprintf("Each instance sends one query to each of its servers, and is later observed once, for %.0f s. The columns vary the number of configured servers, the number of open client connections, and the size of a gossip fleet. Memory is the resident set, which includes the program's code. Traffic excludes IP, TCP and UDP headers.", measurePeriod.Seconds()),
	}
	for i, runner := range all {
		c := &benchComparison{name: idleScenarios[i].name}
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
