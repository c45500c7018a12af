//go:build chaos

package bench

import (
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/chaos/report"
	"orthanc-oauth/internal/testkit/proctest"
)

// contributorBenchmarks measure single mechanisms, so their results go into chaos/figures.md.
var contributorBenchmarks = []string{"cached", "cold", "cpu-limit", "recovery", "many-keys"}

// unpublishedBenchmarks only print their results, because no user's question and no limit depends on them.
var unpublishedBenchmarks = []string{"peer", "start"}

// publishSection writes the results of one benchmark into figures.md in the folder that -bench.docs
// names. The sections of the other benchmarks stay as they are.
func publishSection(t *testing.T, benchmark string, s *reportSection) {
	t.Helper()
	if slices.Contains(unpublishedBenchmarks, benchmark) {
		return
	}
	software := append([]string{"Go " + versionPattern.FindString(runtime.Version())}, s.programs...)
	subject, err := report.Subject(*docsFlag)
	must(t, err)
	method := fmt.Sprintf("Measured by `BENCH=%s` with %s (%s).\n\n", benchmark, subject, strings.Join(software, ", "))
	folder := *docsFlag
	if slices.Contains(contributorBenchmarks, benchmark) {
		folder = report.ContributorFolder(folder)
	}
	must(t, report.Subsection(folder, "suite bench", benchmark, s.formatBrief()+method))
}

var versionPattern = regexp.MustCompile(`\d+\.[\d.]*\d`)

// programVersion returns a program's name, followed by the version that the command prints.
func programVersion(t *testing.T, name, command, versionFlag string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), command, versionFlag).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", command, versionFlag, err, out)
	}
	return name + " " + versionPattern.FindString(string(out))
}

func nginxVersion(t *testing.T) string { return programVersion(t, "nginx", nginxPath, "-v") }

func redisVersion(t *testing.T) string {
	return programVersion(t, "Redis", "redis-server", "--version")
}

func orthancVersion(t *testing.T) string {
	return programVersion(t, "Orthanc", proctest.FindTools().Orthanc, "--version")
}
