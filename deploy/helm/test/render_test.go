package chart

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	network "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/yaml"
)

// typesByKind gives the API type of each rendered kind. Objects are decoded strictly, because a
// cluster would refuse an unknown key or, worse, drop it.
var typesByKind = map[string]func() any{
	"Secret":              func() any { return new(core.Secret) },
	"Service":             func() any { return new(core.Service) },
	"ServiceAccount":      func() any { return new(core.ServiceAccount) },
	"StatefulSet":         func() any { return new(apps.StatefulSet) },
	"NetworkPolicy":       func() any { return new(network.NetworkPolicy) },
	"PodDisruptionBudget": func() any { return new(policy.PodDisruptionBudget) },
	"ServiceMonitor":      func() any { return new(monitoring.ServiceMonitor) },
}

// renderedObjects are the objects of one rendering, by kind and name, such as "Service orthanc".
type renderedObjects map[string]any

func (o renderedObjects) add(t *testing.T, text []byte) {
	t.Helper()
	var head struct {
		meta.TypeMeta   `json:",inline"`
		meta.ObjectMeta `json:"metadata"`
	}
	if err := yaml.Unmarshal(text, &head); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	create, known := typesByKind[head.Kind]
	if !known {
		t.Fatalf("no type for %q:\n%s", head.Kind, text)
	}
	object := create()
	if err := yaml.UnmarshalStrict(text, object); err != nil {
		t.Errorf("%s %s: %v\n%s", head.Kind, head.Name, err, text)
	}
	o[head.Kind+" "+head.Name] = object
}

// mustGet returns the named object, or fails the test if it is missing.
func mustGet[T any](t *testing.T, o renderedObjects, name string) T {
	t.Helper()
	object, ok := o[name].(T)
	if !ok {
		t.Fatalf("there is no %s", name)
	}
	return object
}

// podTemplates returns the pod templates by the kind and name of their workload.
func (o renderedObjects) podTemplates() map[string]core.PodTemplateSpec {
	found := make(map[string]core.PodTemplateSpec)
	for name, object := range o {
		if set, ok := object.(*apps.StatefulSet); ok {
			found[name] = set.Spec.Template
		}
	}
	return found
}

// programPath returns the program that an environment variable names.
func programPath(t *testing.T, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Fatalf("%s names no program; run: make kubernetes", variable)
	}
	return path
}

// runHelm runs a Helm command and returns its output.
func runHelm(t *testing.T, command string, args ...string) (string, error) {
	t.Helper()
	// A Helm that was built by go install assumes an old Kubernetes version.
	args = append([]string{command, "--kube-version", "1.37.0"}, args...)
	cmd := exec.CommandContext(t.Context(), programPath(t, "HELM"), args...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir()) // ignore the user's repositories and plugins
	out, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out), errors.New(string(failed.Stderr) + string(out))
	}
	return string(out), err
}

// renderChart renders the chart as the release orthanc and returns its YAML documents.
func renderChart(t *testing.T, args ...string) []string {
	t.Helper()
	out, err := runHelm(t, "template", append([]string{"orthanc", ".."}, args...)...)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimPrefix(out, "---\n"), "\n---\n")
}

func decodeObjects(t *testing.T, documents []string) renderedObjects {
	t.Helper()
	o := make(renderedObjects)
	for _, text := range documents {
		o.add(t, []byte(text))
	}
	return o
}

func renderKustomize(t *testing.T) renderedObjects {
	t.Helper()
	rendered, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), kustomizeDir)
	if err != nil {
		t.Fatal(err)
	}
	o := make(renderedObjects)
	for _, r := range rendered.Resources() {
		text, err := r.AsYAML()
		if err != nil {
			t.Fatal(err)
		}
		o.add(t, text)
	}
	return o
}

// valueFiles returns the files in the folder values, and a file with the values that
// docs/install/kubernetes.md shows.
func valueFiles(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("values/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal("no values", err)
	}
	folder := t.TempDir()
	writeFile(t, folder, "kubernetes.md", strings.Join(installCodeBlocks(t, "yaml"), ""))
	return append(files, filepath.Join(folder, "kubernetes.md"))
}

// forEachRendering runs a subtest for each values file and for the Kustomize example.
func forEachRendering(t *testing.T, test func(t *testing.T, o renderedObjects)) {
	t.Helper()
	for _, file := range valueFiles(t) {
		t.Run(filepath.Base(file), func(t *testing.T) { test(t, decodeObjects(t, renderChart(t, "--values", file))) })
	}
	t.Run("kustomize", func(t *testing.T) { test(t, renderKustomize(t)) })
}

func toJSON(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
