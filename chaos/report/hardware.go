package report

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
)

var (
	cpuModelPattern  = regexp.MustCompile(`(?m)^model name\s*:\s*(.+)$`)
	trademarkRemover = strings.NewReplacer("(R)", "", "(TM)", "")

	// usualSubjectPattern matches the sentences in which the page names the version and the machine
	// of all generated sections that name none.
	usualSubjectPattern = regexp.MustCompile(`it was measured with version (\S+)\. Benchmarks and large fleets that name no machine ran on (.+?), and `)
)

// Hardware describes this machine's processor for the page, for example "2 cores of AMD EPYC". If
// the system does not name the model, it names the architecture.
func Hardware() string {
	model := runtime.GOARCH
	info, _ := os.ReadFile("/proc/cpuinfo") // Only Linux has this file.
	if match := cpuModelPattern.FindSubmatch(info); match != nil {
		model = trademarkRemover.Replace(string(match[1]))
	}
	return fmt.Sprintf("%d cores of %s", runtime.NumCPU(), model)
}

// UnusualSubject names the measured build and machine, as in " with version 1.2.3 on 2 cores of AMD
// EPYC". It leaves out what the top of the page already says, so the result can be empty. Docs is the
// folder of the page, within the checkout that was built.
func UnusualSubject(docs string) (string, error) {
	versionFile, err := os.ReadFile(filepath.Join(docs, "..", "VERSION"))
	if err != nil {
		return "", fmt.Errorf("read the measured version: %w", err)
	}
	page, err := os.ReadFile(filepath.Join(docs, Page))
	if err != nil {
		return "", fmt.Errorf("read the usual version and machine: %w", err)
	}
	usual := usualSubjectPattern.FindStringSubmatch(string(page))
	var subject string
	if version := strings.TrimSpace(string(versionFile)); usual == nil || usual[1] != version {
		subject += " with version " + version
	}
	if hardware := Hardware(); usual == nil || usual[2] != hardware {
		subject += " on " + hardware
	}
	return subject, nil
}
