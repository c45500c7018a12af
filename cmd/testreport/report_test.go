package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const sampleTests = `package sample

import (
	"os"
	"testing"
	"time"
)

func TestPasses(t *testing.T) { t.Log("chatter") }
func TestSkips(t *testing.T) {
	t.Run("a", func(t *testing.T) { t.Log("earlier"); t.Skip("needs redis-server") })
	t.Run("b", func(t *testing.T) { t.Skip("needs redis-server") })
}
func TestShortened(t *testing.T) {
	t.Run("a", func(t *testing.T) { t.Attr("shortened", "true") })
}
func TestFails(t *testing.T)   { t.Error("wrong result") }
func TestCrashes(t *testing.T) { println("last words"); os.Exit(3) }
func TestWaits(t *testing.T)   { t.Parallel() }
func TestHangs(t *testing.T)   { time.Sleep(time.Hour) }
func TestSlow(t *testing.T) {
	t.Run("a", func(t *testing.T) { t.Run("b", func(t *testing.T) { t.Run("c", TestHangs) }) })
}
`

func TestReport_OfARealRun(t *testing.T) {
	for _, c := range []struct {
		name, source, run string
		timeout           time.Duration
		noSkips, wantErr  bool
		want              []string
	}{
		{name: "skips are counted", source: sampleTests, run: "Passes|Skips", want: []string{
			"ok  \tsample", "   2 skipped: needs redis-server\n2 tests passed, 0 failed, 2 skipped.\n", "make test-real",
		}},
		{name: "skips fail a strict run", source: sampleTests, run: "Skips", noSkips: true, wantErr: true, want: []string{"SKIP sample TestSkips/a\n"}},
		{name: "a strict run without skips passes", source: sampleTests, run: "Passes", noSkips: true, want: []string{"1 tests passed, 0 failed, 0 skipped.\n"}},
		{name: "failures and crashes show their output", source: sampleTests, run: "Passes|Fails|Crashes", want: []string{
			"wrong result", "last words", "FAIL sample TestFails\nFAIL sample TestCrashes\n1 tests passed, 2 failed",
		}},
		{name: "only the test that hangs is named", source: sampleTests, run: "Waits|Hangs", timeout: 3 * time.Second, want: []string{
			"test timed out", "\n\nFAIL sample \n0 tests passed, 1 failed", "\n  sample (still running: TestHangs)\nA slow or busy machine",
		}},
		{name: "a timeout blames only the tests that have failed", source: sampleTests, run: "Fails|Slow", timeout: 3 * time.Second, want: []string{
			"\n\nFAIL sample TestFails\n0 tests passed, 1 failed", "(still running: TestSlow, TestSlow/a, TestSlow/a/b, and 1 more)",
		}},
		{name: "compiler errors are shown", source: "package sample\nvar _ = missing", want: []string{"undefined: missing", "0 tests passed, 1 failed"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var out strings.Builder
			results := newReport(&out)
			if err := results.readEvents(bytes.NewReader(runGoTest(t, c.source, c.run, c.timeout))); err != nil {
				t.Fatal(err)
			}
			if err := results.printSummary(c.noSkips); (err != nil) != c.wantErr {
				t.Errorf("summarize returned %v", err)
			}
			for _, want := range c.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the report lacks %q:\n%s", want, &out)
				}
			}
			if c.timeout == 0 && strings.Contains(out.String(), "busy machine") {
				t.Errorf("the report blames the machine without a timeout:\n%s", &out)
			}
			if strings.Contains(out.String(), "chatter") {
				t.Errorf("the report shows the log of a test that passed:\n%s", &out)
			}
		})
	}
}

func TestReport_ListsTheTestsThatWereSkippedOrShortenedInPart(t *testing.T) {
	t.Parallel()
	results := newReport(io.Discard)
	if err := results.readEvents(bytes.NewReader(runGoTest(t, sampleTests, "Passes|Skips|Shortened", 0))); err != nil {
		t.Fatal(err)
	}
	if got, want := results.listIncomplete(), "sample TestShortened\nsample TestSkips\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// runGoTest writes source into a temporary module, runs the tests that match run, and returns the
// output of go test -json. A timeout of 0 means none.
func runGoTest(t *testing.T, source, run string, timeout time.Duration) []byte {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module sample\ngo 1.27\n", "sample_test.go": source} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-json", "-vet=off", "-run", run, "-timeout", timeout.String())
	cmd.Dir, cmd.Stderr = dir, t.Output()
	events, _ := cmd.Output() // Some of the samples are meant to fail.
	return events
}
