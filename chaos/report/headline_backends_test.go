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

// summarizeBackends returns the README's extract of the comparison.
func summarizeBackends(table pageTable) string {
	table.t.Helper()
	workload := workloadPattern.FindString(table.text)
	if workload == "" {
		table.t.Fatalf("%s does not say how many queries each backend gets", Page)
	}
	var out strings.Builder
	fmt.Fprintf(&out, "With each `CacheBackend`, %s and meet [the same faults](docs/%s#%s):\n\n", workload, Page, backendsAnchor)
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
	return out.String()
}
