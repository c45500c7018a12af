package report

import (
	"fmt"
	"regexp"
	"strings"
)

// These constants name the comparison of the backends on the page, and some of its rows.
const (
	backendsPart   = "suite bench, backends"
	backendsAnchor = "the-backends-under-the-same-faults"

	noFault       = "No fault, with short-lived tokens"
	oneToken      = "The provider allows one token per client"
	oneRestarts   = "One instance restarts while the provider is down"
	allRestart    = "All restart at once while the provider is down"
	failedQueries = "Failed queries"
)

var workloadPattern = regexp.MustCompile(`\d+ sidecars get \d+ queries in \d+ s`)

// summarizeBackends returns the README's extract of the comparison. Its conclusions about failures are
// fixed text, because the benchmark publishes no table that contradicts them.
func summarizeBackends(table pageTable) string {
	table.t.Helper()
	workload := workloadPattern.FindString(table.text)
	if workload == "" {
		table.t.Fatalf("%s does not say how many queries each backend gets", Page)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "With each backend, %s and meet [the same faults](docs/%s#%s):\n\n", workload, Page, backendsAnchor)
	out.WriteString("| Situation | Counted | `gossip` | `redis` | `memory` (no sharing) |\n|---|---|---|---|---|\n")
	for _, row := range []struct{ situation, measure string }{
		{noFault, "Token requests"},
		{oneToken, failedQueries},
		{oneRestarts, failedQueries},
		{allRestart, failedQueries},
	} {
		counts := strings.Join(table.cells(row.situation, row.measure), " | ")
		fmt.Fprintf(&out, "| %s | %s | %s |\n", row.situation, strings.ToLower(row.measure), counts)
	}
	out.WriteString("\nSharing saves token requests, keeps instances from revoking each other's tokens, and lets an instance restart without the provider. " +
		"**Redis is the [better choice](docs/operations/distributed-caching.md#which-backend) if all instances may restart while the provider is down**, " +
		"because gossip keeps tokens only in their memory.\n\n")
	return out.String()
}
