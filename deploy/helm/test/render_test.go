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

// kinds are the types of whatever is rendered: a key that does not exist there would be
// refused by a cluster, or worse, dropped.
var typesByKind = map[string]func() any{
	"Secret":              func() any { return new(core.Secret) },
	"Service":             func() any { return new(core.Service) },
	"ServiceAccount":      func() any { return new(core.ServiceAccount) },
	"StatefulSet":         func() any { return new(apps.StatefulSet) },
	"Deployment":          func() any { return new(apps.Deployment) },
	"NetworkPolicy":       func() any { return new(network.NetworkPolicy) },
	"PodDisruptionBudget": func() any { return new(policy.PodDisruptionBudget) },
	"ServiceMonitor":      func() any { return new(monitoring.ServiceMonitor) },
}

// objects are those of one rendering, by kind and name: "Service orthanc".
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

// one returns an object that has to be there.
func mustGet[T any](t *testing.T, o renderedObjects, name string) T {
	t.Helper()
	object, ok := o[name].(T)
	if !ok {
		t.Fatalf("there is no %s", name)
	}
	return object
}

// pods are the templates of all pods, by the name of what makes them.
func (o renderedObjects) podTemplates() map[string]core.PodTemplateSpec {
	found := make(map[string]core.PodTemplateSpec)
	for name, object := range o {
		switch object := object.(type) {
		case *apps.StatefulSet:
			found[name] = object.Spec.Template
		case *apps.Deployment:
			found[name] = object.Spec.Template
		}
	}
	return found
}

// program returns the one that a variable names.
func programPath(t *testing.T, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Fatalf("%s names no program; run: make kubernetes", variable)
	}
	return path
}

// helm runs a command on the chart.
func runHelm(t *testing.T, command string, args ...string) (string, error) {
	t.Helper()
	// What go install builds takes itself for the Helm of an old Kubernetes.
	args = append([]string{command, "--kube-version", "1.37.0"}, args...)
	cmd := exec.CommandContext(t.Context(), programPath(t, "HELM"), args...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir()) // nobody's repositories and plugins
	out, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out), errors.New(string(failed.Stderr) + string(out))
	}
	return string(out), err
}

// documents renders the chart as the release orthanc.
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

// valueFiles are those of the folder values, and the one that docs/install.md shows.
func valueFiles(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("values/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal("no values", err)
	}
	folder := t.TempDir()
	writeFile(t, folder, "install.md", strings.Join(installCodeBlocks(t, "yaml"), ""))
	return append(files, filepath.Join(folder, "install.md"))
}

// everywhere runs a test for each file of values, and for the example of Kustomize.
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
