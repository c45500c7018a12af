//go:build chaos

package containers

import (
	"os"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Newer versions of Compose build services at the same time, and fail if two of them write one tag. They
// also ask a registry for each missing image, where our names could belong to anybody.
func TestTopology_EachImageIsBuiltOnceAndNeverPulled(t *testing.T) {
	raw, err := os.ReadFile(composeFile)
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Services map[string]struct {
			Image      string
			Build      any
			Profiles   []string
			PullPolicy string         `yaml:"pull_policy"`
			DependsOn  map[string]any `yaml:"depends_on"`
		}
	}
	if err := yaml.Unmarshal(raw, &file); err != nil || len(file.Services) == 0 {
		t.Fatalf("%d services: %v", len(file.Services), err)
	}
	builders := map[string]string{}
	for name, service := range file.Services {
		if service.PullPolicy != "never" {
			t.Errorf("%s may pull %s", name, service.Image)
		}
		if service.Build == nil {
			continue
		}
		if other, exists := builders[service.Image]; exists {
			t.Errorf("%s and %s both build %s", name, other, service.Image)
		}
		builders[service.Image] = name
	}
	for name, service := range file.Services {
		builder := builders[service.Image]
		// docker-compose 1.29 ignores pull_policy, and prepares images in the order of dependencies.
		if _, waits := service.DependsOn[builder]; builder != name && !waits {
			t.Errorf("%s does not depend on a service that builds %s", name, service.Image)
		}
		if profiles := file.Services[builder].Profiles; profiles != nil && !slices.Equal(profiles, service.Profiles) {
			t.Errorf("%s can be active without %s, which builds its image", name, builder)
		}
	}
}
