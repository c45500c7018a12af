//go:build chaos

package containers

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestBuildContext_HasNoComposeSecrets copies the whole context into an image. No stage of the real
// images can contain more than that.
func TestBuildContext_HasNoComposeSecrets(t *testing.T) {
	engine := requireEngine(t)
	rules, err := os.ReadFile("../../.dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	files := exportBuildContext(t, engine, string(rules))
	if !bytes.Contains(files, []byte("a source file")) {
		t.Error("the sources are not in the image")
	}
	if bytes.Contains(files, []byte("canary secret")) {
		t.Error("the image contains deploy/compose/secrets")
	}
	if !bytes.Contains(exportBuildContext(t, engine, ""), []byte("canary secret")) {
		t.Error("the secrets are not found even without .dockerignore, so the test checks nothing")
	}
}

// exportBuildContext returns a tar archive of the files that a build sees in a checkout with secrets.
// It exports a container, because containerd's image store compresses a saved image.
func exportBuildContext(t *testing.T, engine *containerEngine, ignoreRules string) []byte {
	t.Helper()
	checkout := t.TempDir()
	for name, content := range map[string]string{
		".dockerignore":                         ignoreRules,
		"Dockerfile":                            "FROM scratch\nCOPY . /source\n",
		"tokens/provider/source.go":             "a source file",
		"deploy/compose/secrets/archive.secret": "canary secret",
		"deploy/compose/secrets/users.json":     "canary secret",
	} {
		file := filepath.Join(checkout, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	name := engine.project + "-context"
	image := "orthanc-oauth/context:" + engine.project
	err := engine.build(t.Context(), func(ctx context.Context, engine *containerEngine) error {
		_, err := engine.runDocker(ctx, "build", "--tag", image, checkout)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer mustRunDocker(t, engine, "rmi", image)
	mustRunDocker(t, engine, "create", "--label", projectLabel+engine.project, "--name", name, image, "never-started")
	defer mustRunDocker(t, engine, "rm", name)
	return []byte(mustRunDocker(t, engine, "export", name))
}
