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

// Subject names the measured build and machine, as in "version 1.2.3 on 2 cores of AMD EPYC". Docs is
// the folder of the page, within the checkout that was built.
func Subject(docs string) (string, error) {
	version, err := os.ReadFile(filepath.Join(docs, "..", "VERSION"))
	if err != nil {
		return "", fmt.Errorf("read the measured version: %w", err)
	}
	return "version " + strings.TrimSpace(string(version)) + " on " + Hardware(), nil
}
