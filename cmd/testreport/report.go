package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// event is one line of go test -json, as "go doc test2json" describes it.
type event struct {
	Action, Package, Test, Output, Key string
}

// shortenedKey is the attribute that testenv.IsShortened gives a test.
const shortenedKey = "shortened"

// testID identifies a test. If name is empty, it identifies the package itself.
type testID struct{ pkg, name string }

// report prints what go test prints without -v, and counts the results. Subtests count as tests.
type report struct {
	out     io.Writer
	running map[testID][]string // the output of each test that has no result yet
	paused  map[testID]bool     // the parallel tests that wait for their turn
	passed  int
	failed  []testID
	skipped map[string][]testID // by reason
	// timedOut has the packages that reached the timeout, each with the tests that were still running.
	timedOut map[string][]string
	// incomplete has the top-level tests that would do more without -short.
	incomplete map[testID]bool
}

func newReport(out io.Writer) *report {
	return &report{
		out:        out,
		running:    map[testID][]string{},
		paused:     map[testID]bool{},
		skipped:    map[string][]testID{},
		timedOut:   map[string][]string{},
		incomplete: map[testID]bool{},
	}
}

// readEvents consumes the output of go test -json. Lines that are not JSON are printed as they are.
func (r *report) readEvents(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			r.recordEvent(e)
		} else {
			fmt.Fprint(r.out, string(line))
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// timeoutLine matches the line with which a test binary, or else the go command, reports a timeout.
var timeoutLine = regexp.MustCompile(`^(panic: test timed out after |\*\*\* Test killed.*: ran too long)`)

func (r *report) recordEvent(e event) {
	id := testID{e.Package, e.Test}
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "run":
		r.running[id] = nil
	case "pause":
		r.paused[id] = true
	case "cont":
		delete(r.paused, id)
	case "attr":
		if e.Key == shortenedKey {
			r.markIncomplete(id)
		}
	case "output":
		if timeoutLine.MatchString(e.Output) {
			r.timedOut[e.Package] = nil
		}
		if !strings.HasPrefix(e.Output, "=== ") {
			r.running[id] = append(r.running[id], e.Output)
		}
	case "pass", "fail", "skip":
		if id.name == "" {
			r.finishPackage(id, e.Action)
		} else {
			r.finishTest(id, e.Action)
		}
	}
}

func (r *report) finishTest(id testID, result string) {
	output := r.running[id]
	delete(r.running, id)
	switch result {
	case "pass":
		r.passed++
	case "fail":
		r.failed = append(r.failed, id)
		fmt.Fprint(r.out, strings.Join(output, ""))
	case "skip":
		reason := skipReason(output)
		r.skipped[reason] = append(r.skipped[reason], id)
		r.markIncomplete(id)
	}
}

func (r *report) markIncomplete(id testID) {
	topLevel, _, _ := strings.Cut(id.name, "/")
	r.incomplete[testID{id.pkg, topLevel}] = true
}

// listIncomplete returns a line with the package and the name of each incomplete test.
func (r *report) listIncomplete() string {
	var lines strings.Builder
	for _, id := range slices.SortedFunc(maps.Keys(r.incomplete), compareIDs) {
		fmt.Fprintln(&lines, id.pkg, id.name)
	}
	return lines.String()
}

func (r *report) finishPackage(pkg testID, result string) {
	output := r.running[pkg]
	delete(r.running, pkg)
	switch {
	case result == "fail":
		// A timeout or a crash leaves tests without a result, and the stack trace is in their output.
		// Tests that still waited for their turn are left out, because they would hide the one that hangs.
		for _, id := range slices.SortedFunc(maps.Keys(r.running), compareIDs) {
			if id.pkg == pkg.pkg && !r.paused[id] {
				r.finishInterruptedTest(id)
			}
		}
		if !slices.ContainsFunc(r.failed, func(id testID) bool { return id.pkg == pkg.pkg }) {
			r.failed = append(r.failed, pkg)
		}
		fmt.Fprint(r.out, strings.Join(output, ""))
	case result == "pass" && len(output) > 0:
		fmt.Fprint(r.out, output[len(output)-1])
	}
}

// finishInterruptedTest records a test whose package has ended before it. After a timeout, the test does
// not count as failed, because it may only have been the last to start. Its package has failed in any case.
func (r *report) finishInterruptedTest(id testID) {
	unfinished, hasTimedOut := r.timedOut[id.pkg]
	if !hasTimedOut {
		r.finishTest(id, "fail")
		return
	}
	r.timedOut[id.pkg] = append(unfinished, id.name)
	fmt.Fprint(r.out, strings.Join(r.running[id], ""))
	delete(r.running, id)
}

func compareIDs(a, b testID) int {
	return cmp.Or(cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.name, b.name))
}

// logLine matches the first line of a message of t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)

// skipReason returns the last message of a test, which is the argument of t.Skip.
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		if match := logLine.FindStringSubmatch(line); match != nil {
			return match[1]
		}
	}
	return "no reason given"
}

// printSummary prints the skip reasons, the failed tests, the totals and the timeouts. If noSkips is set
// and tests were skipped, it also lists these tests and returns an error.
func (r *report) printSummary(noSkips bool) error {
	fmt.Fprintln(r.out)
	skipped := 0
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		tests := r.skipped[reason]
		skipped += len(tests)
		fmt.Fprintf(r.out, "%4d skipped: %s\n", len(tests), reason)
		if noSkips {
			for _, id := range tests {
				fmt.Fprintln(r.out, "SKIP", id.pkg, id.name)
			}
		}
	}
	for _, id := range r.failed {
		fmt.Fprintln(r.out, "FAIL", id.pkg, id.name)
	}
	fmt.Fprintf(r.out, "%d tests passed, %d failed, %d skipped.\n", r.passed, len(r.failed), skipped)
	if skipped > 0 && !noSkips {
		fmt.Fprintln(r.out, `"make test-real" (Debian 12, as root) adds the skipped tests, with real processes, Orthanc and Redis, the race detector and the linters.`)
	}
	r.printTimeouts()
	if skipped > 0 && noSkips {
		return errors.New("a skipped test is a failure in this run")
	}
	return nil
}

// maxUnfinishedNames keeps the line about a package short. The output of the timeout has all names.
const maxUnfinishedNames = 3

func (r *report) printTimeouts() {
	if len(r.timedOut) == 0 {
		return
	}
	fmt.Fprintln(r.out, "\nThese packages timed out:")
	for _, pkg := range slices.Sorted(maps.Keys(r.timedOut)) {
		names := r.timedOut[pkg]
		if len(names) > maxUnfinishedNames {
			names = append(slices.Clone(names[:maxUnfinishedNames]), fmt.Sprintf("and %d more", len(names)-maxUnfinishedNames))
		}
		fmt.Fprintf(r.out, "  %s (still running: %s)\n", pkg, cmp.Or(strings.Join(names, ", "), "no test"))
	}
	fmt.Fprintln(r.out, "A slow or busy machine can be the cause, so try again when it is idle. If the same test is named again, it may hang.")
}
