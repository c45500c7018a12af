//go:build chaos

package bench

import (
	"bytes"
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"strings"

	"github.com/prometheus/procfs"

	"orthanc-oauth/chaos/report"
)

// These are the known reasons why the goals of each section may be missed.
const (
	freshMissReason   = "One atomic load and one reading of the clock remain."
	peerMissReason    = "Two thirds of the time is TLS with the proofs of both sides."
	smallMissReason   = "Most of the time goes to system calls and Go's HTTP server."
	largeMissReason   = "Go's TLS makes a system call for each record of 16 KiB."
	orthancMissReason = ""
	coldMissReason    = "Ten processes and their callers share the cores of one machine."
	startMissReason   = "This is elapsed time, so other work on the machine lengthens it."
	idleMissReason    = "The figures include connections that members are still opening, so they drop later."
)

// maxAllocsPerRequest is how many objects a small request may allocate.
const maxAllocsPerRequest = 110

// publishTables writes the tables, after a description of the machine, into figures.md in the
// folder that -bench.docs names.
func publishTables(tables string) error {
	where, err := describeEnvironment()
	if err != nil {
		return err
	}
	return report.Section(*docsFlag, "make bench", where+"\n"+tables)
}

var versionPattern = regexp.MustCompile(`\d+\.[\d.]*\d`)

// describeEnvironment returns the revision, the hardware, the load and the software versions of the
// run.
func describeEnvironment() (string, error) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return "", err
	}
	cpus, err := fs.CPUInfo()
	if err != nil {
		return "", err
	}
	load, err := fs.LoadAvg()
	if err != nil {
		return "", err
	}
	versions := []string{runtime.Version()}
	for _, command := range []string{"nginx -v", "haproxy -v", "redis-server --version", "Orthanc --version"} {
		name, flag, _ := strings.Cut(command, " ")
		out, err := exec.Command(name, flag).CombinedOutput() //nolint:noctx // the command exits immediately
		if err != nil {
			return "", fmt.Errorf("%s: %w", command, err)
		}
		versions = append(versions, name+" "+versionPattern.FindString(string(out)))
	}
	commit, err := exec.Command("git", "describe", "--always", "--exclude", "*").Output() //nolint:noctx // the command exits immediately
	if err != nil {
		return "", err
	}
	if exec.Command("git", "diff", "--quiet", "HEAD", "--", ":/", ":!/docs").Run() != nil { //nolint:noctx // the command exits immediately
		commit = append(bytes.TrimSpace(commit), "-dirty"...)
	}
	return fmt.Sprintf("Revision %s, %d cores of %s, load %.1f (about 2 of it from the run itself); %s.\n",
		strings.TrimSpace(string(commit)), len(cpus), cpus[0].ModelName, load.Load5, strings.Join(versions, ", ")), nil
}
