package archtest

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// optionalBuildTag matches the constraint of a file that a plain go test does not compile.
	optionalBuildTag = regexp.MustCompile(`(?m)^//go:build (.*[ (])?(chaos|orthanc)\b`)
	clearingTestMain = regexp.MustCompile(`(?m)^func TestMain\(m \*testing\.M\) \{\n\t(testenv\.)?ClearEnvironment\(\)\n`)
)

// walkOrdinaryTests calls f for each test file that make test compiles. It leaves out this package,
// which runs no code of the product, and whose long tests download through the user's proxy.
func walkOrdinaryTests(t *testing.T, f func(name string, text []byte)) {
	t.Helper()
	walkFiles(t, ".go", func(name string, text []byte) {
		if strings.HasSuffix(name, "_test.go") && path.Dir(name) != "internal/testkit/archtest" && !optionalBuildTag.Match(text) {
			f(name, text)
		}
	})
}

func TestEveryPackageClearsTheEnvironment(t *testing.T) {
	clears := map[string]bool{}
	walkOrdinaryTests(t, func(name string, text []byte) {
		folder := path.Dir(name)
		clears[folder] = clears[folder] || clearingTestMain.Match(text)
	})
	for folder, ok := range clears {
		if !ok {
			t.Errorf("%s needs a TestMain that begins with testenv.ClearEnvironment(); copy internal/secret/main_test.go", folder)
		}
	}
	if len(clears) < 50 {
		t.Errorf("only %d packages were found; the test no longer checks anything", len(clears))
	}
}

// A test that looks for something on the machine by itself would run in make test on some machines
// and not on others. The check is per file, because the skip is often in a helper.
func TestShortRunsDoNotDependOnTheMachine(t *testing.T) {
	looksAtMachine := regexp.MustCompile(`proctest\.FindTools\(|exec\.LookPath\(|testenv\.SkipOrFail\(`)
	skipsIfShort := regexp.MustCompile(`testenv\.Require|fleettest\.(FindTools|RequireOrthanc|New)\(|testing\.Short\(`)
	walkOrdinaryTests(t, func(name string, text []byte) {
		if path.Dir(name) == "internal/testkit/compattest/behaviour" {
			return // Each scenario first asks compattest for its builds, which skips.
		}
		if found := looksAtMachine.Find(text); found != nil && !skipsIfShort.Match(text) {
			t.Errorf("%s: call testenv.RequireFullRun or fleettest.FindTools before %s...)", name, found)
		}
	})
}

// CI would never run the full form of a test that asks testing.Short by itself; see testenv.IsShortened.
func TestOnlyTestenvAsksForShortRuns(t *testing.T) {
	walkFiles(t, ".go", func(name string, text []byte) {
		isExempt := name == "chaos/main_test.go" || slices.Contains([]string{"internal/testkit/testenv", "internal/testkit/archtest"}, path.Dir(name))
		if !isExempt && strings.Contains(string(text), "testing.Short(") {
			t.Errorf("%s: call testenv.IsShortened or testenv.SkipIfShort in place of testing.Short", name)
		}
	})
}

// make splits a path at its spaces, so in "My Projects" an absolute path would name the folder "My".
func TestMakefileUsesRelativePaths(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(moduleRoot(t), "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	if found := regexp.MustCompile(`[^$]\$[({](CURDIR|PWD|abspath|realpath|shell pwd)`).Find(text); found != nil {
		t.Errorf(`the Makefile has %s; use a relative path, or "$$PWD" in a recipe`, found)
	}
}
