//go:build chaos

package bench

import "testing"

// roundCount returns how many measured rounds each candidate runs. Six is the minimum for a 95%
// confidence interval of the median.
func roundCount() int {
	if *sliceFlag {
		return 1
	}
	return 6
}

// TestBench runs each benchmark as a subtest. A benchmark that passes publishes its section at once,
// so a later failure or timeout does not lose it.
func TestBench(t *testing.T) {
	for _, part := range []struct {
		name string
		run  func(t *testing.T) *reportSection
		long bool // skipped with -bench.slice
	}{
		{"cached", benchCachedToken, false},
		{"peer", benchPeerToken, false},
		{"queries", benchSmallRequests, false},
		{"transfers", benchLargeTransfers, false},
		{"orthanc", benchThroughOrthanc, false},
		{"cold", benchColdFleet, true},
		{"many-keys", benchManyKeys, true},
		{"recovery", benchRecovery, false},
		{"backends", benchBackends, false},
		{"start", benchStartup, true},
		{"cpu-limit", benchCPULimit, true},
		{"idle", benchIdle, true},
	} {
		t.Run(part.name, func(t *testing.T) {
			if part.long && *sliceFlag {
				t.Skip("skipped with -bench.slice: it checks times or takes minutes")
			}
			s := part.run(t)
			t.Log("\n" + s.formatFull(t))
			if *docsFlag != "" && !t.Failed() {
				publishSection(t, part.name, s)
			}
		})
	}
}
