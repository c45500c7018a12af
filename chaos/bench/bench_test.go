//go:build chaos

package bench

import (
	"strings"
	"testing"
)

// roundCount returns how many measured rounds each candidate runs. Six is the minimum for a 95%
// confidence interval of the median.
func roundCount() int {
	if *sliceFlag {
		return 1
	}
	return 6
}

func TestBench(t *testing.T) {
	var text strings.Builder
	for _, part := range []struct {
		name string
		run  func(t *testing.T) *reportSection
		long bool // skipped with -bench.slice
	}{
		{"fresh", benchCachedToken, false},
		{"peer", benchPeerToken, false},
		{"small", benchSmallRequests, false},
		{"large", benchLargeTransfers, false},
		{"orthanc", benchThroughOrthanc, false},
		{"cold", benchColdFleet, true},
		{"start", benchStartup, true},
		{"rest", benchIdle, true},
	} {
		t.Run(part.name, func(t *testing.T) {
			if part.long && *sliceFlag {
				t.Skip("skipped with -bench.slice: it checks times or takes minutes")
			}
			s := part.run(t)
			t.Log("\n" + s.formatFull(t))
			text.WriteString(s.formatBrief())
		})
	}
	if *docsFlag != "" && !t.Failed() {
		must(t, publishTables(text.String()))
	}
}
