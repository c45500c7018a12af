//go:build chaos

package bench

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/perf/benchfmt"
)

// goBenchmarks is the compiled test binary of one package.
type goBenchmarks struct{ binary, dir string }

func buildGoBenchmarks(t *testing.T, pkg string) goBenchmarks {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("../..", pkg))
	must(t, err)
	s := goBenchmarks{binary: filepath.Join(t.TempDir(), "bench.test"), dir: dir}
	out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", s.binary, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("build the benchmarks of %s: %v\n%s", pkg, err, out)
	}
	return s
}

// runMatching runs the matching benchmarks. It returns their results by name (without "Benchmark" and the
// number of processors) and by unit.
func (b goBenchmarks) runMatching(t *testing.T, pattern string, args ...string) map[string]measurements {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), b.binary, append([]string{"-test.run", "^$", "-test.benchmem", "-test.bench", pattern}, args...)...)
	cmd.Dir = b.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", pattern, err, out)
	}
	all := map[string]measurements{}
	for r := benchfmt.NewReader(bytes.NewReader(out), pattern); r.Scan(); {
		result, ok := r.Result().(*benchfmt.Result)
		if !ok {
			continue
		}
		results := measurements{}
		for _, v := range result.Values {
			results[v.Unit] = v.Value
		}
		name, _, _ := strings.Cut(result.Name.String(), "-")
		all[name] = results
	}
	return all
}

// benchCachedToken measures reading a valid cached token, as every request does.
func benchCachedToken(t *testing.T) *reportSection {
	own := buildGoBenchmarks(t, "tokens")
	const took, allocs = "Time per call (ns)", "Allocations per call"
	out := &reportSection{
		title: "Read a cached token", columns: []string{took, colRatio, allocs}, details: []string{allocs},
		about: "A Go program calls `Source.Token`, or `Token` of the `ReuseTokenSource` in golang.org/x/oauth2, while the cached token is valid.",
	}
	for _, variant := range []struct {
		name, pattern, processors, benchmark string
		mayAllocate                          bool // the interface oauth2.TokenSource returns a pointer
	}{
		{"1 goroutine", "Fresh/serial", "1", "Source", false},
		{"2 goroutines", "Fresh/parallel", "2", "Source", false},
		{"1 goroutine, `OAuth2().Token`", "Fresh/serial", "1", "OAuth2", true},
	} {
		var last map[string]measurements // One process runs both benchmarks. The product's turn starts it, and the other turn reads its result here.
		turn := func(name string) func(*testing.T) measurements {
			return func(t *testing.T) measurements {
				if name == variant.benchmark {
					last = own.runMatching(t, variant.pattern, "-test.cpu", variant.processors, "-test.benchtime", "200ms")
				}
				results := last[variant.pattern+"/"+name]
				return measurements{took: results["sec/op"] * 1e9, allocs: results["allocs/op"]}
			}
		}
		c := &benchComparison{name: variant.name, candidates: []benchCandidate{{product, turn(variant.benchmark)}, {"x/oauth2", turn("ReuseTokenSource")}}}
		if !variant.mayAllocate {
			c.goals = []benchGoal{{candidate: product, column: allocs, hard: true}}
		}
		c.runRounds(t, roundCount())
		c.computeRatios(took)
		out.comparisons = append(out.comparisons, c)
	}
	return out
}
