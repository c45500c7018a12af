// Command testreport runs go test and ends with a count of the tests that passed, failed and were
// skipped. Plain go test does not mention skipped tests, so a run without Orthanc or Redis would
// look complete.
//
// Usage:
//
//	testreport [-no-skips] [-incomplete FILE] -- ARGUMENTS OF GO TEST
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
)

func main() {
	noSkips := flag.Bool("no-skips", false, "fail if a test is skipped")
	incompleteFile := flag.String("incomplete", "", "write the package and name of each test that was skipped or shortened, wholly or in part, into this file")
	flag.Parse()
	if err := run(flag.Args(), *noSkips, *incompleteFile); err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

func run(args []string, noSkips bool, incompleteFile string) error {
	// Most tests spend their time waiting for timers and other processes. It is therefore faster to
	// run more tests at once than there are cores.
	cores := min(runtime.GOMAXPROCS(0), runtime.NumCPU()) // The variable GOMAXPROCS may exceed the cores.
	args = append([]string{"test", "-json", "-p", strconv.Itoa(2 * cores), "-parallel", strconv.Itoa(4 * cores)}, args...)
	cmd := exec.CommandContext(context.Background(), "go", args...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	results := newReport(os.Stdout)
	if err = errors.Join(results.readEvents(events), cmd.Wait()); err != nil {
		err = fmt.Errorf("go test: %w", err)
	}
	if incompleteFile != "" {
		err = errors.Join(err, os.WriteFile(incompleteFile, []byte(results.listIncomplete()), 0o600))
	}
	return errors.Join(err, results.printSummary(noSkips))
}
