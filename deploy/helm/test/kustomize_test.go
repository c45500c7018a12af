package chart

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

// kustomizeDir is the folder of the Kustomize example.
const kustomizeDir = "../../kustomize"

var update = flag.Bool("update", false, "write the example for Kustomize")

// The example must equal the chart rendered with values/example.yaml, split in two files: the
// configuration, which Kustomize puts into a Secret, and everything else.
func TestKustomize_MatchesTheRenderedChart(t *testing.T) {
	// Remove Helm's source comments, and the checksum that makes Helm restart pods when the
	// configuration changes. Kustomize achieves that through the Secret's name.
	noise := regexp.MustCompile(`(?m)^# Source: .*\n| *annotations:\n *checksum/config: .*\n`)
	files := map[string]string{}
	var rest []string
	for _, text := range renderChart(t, "--values", "values/example.yaml") {
		if config, ok := decodeObjects(t, []string{text})["Secret orthanc-configuration"].(*core.Secret); ok {
			files["orthanc.json"] = strings.TrimSpace(config.StringData["orthanc.json"]) + "\n"
			continue
		}
		rest = append(rest, strings.TrimSpace(noise.ReplaceAllString(text, ""))+"\n")
	}
	files["fleet.yaml"] = "# Made from deploy/helm by: make kubernetes UPDATE=1\n" + strings.Join(rest, "---\n")
	for name, want := range files {
		name = filepath.Join(kustomizeDir, name)
		if *update {
			if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s is not what the chart makes (%v); run: make kubernetes UPDATE=1", name, err)
		}
	}
}
