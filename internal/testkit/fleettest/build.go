package fleettest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// binaryVar is the environment variable that names the program under test.
const binaryVar = "ORTHANC_OAUTH_BINARY"

// ProvideBinary builds orthanc-oauth and sets ORTHANC_OAUTH_BINARY to the result, unless that
// variable is already set. TestMain calls it before the tests, and calls remove after them.
func ProvideBinary() (remove func(), err error) {
	if os.Getenv(binaryVar) != "" {
		return func() {}, nil
	}
	dir, err := os.MkdirTemp("", "orthanc-oauth-binary-")
	if err != nil {
		return nil, err
	}
	remove = func() { _ = os.RemoveAll(dir) }
	path := filepath.Join(dir, "orthanc-oauth")
	if err := BuildBinary(context.Background(), path); err != nil {
		remove()
		return nil, err
	}
	return remove, os.Setenv(binaryVar, path)
}

// BuildBinary builds orthanc-oauth without cgo, as a release does. The entries of env, such as
// "GOOS=windows", are added to the environment of go build.
func BuildBinary(ctx context.Context, path string, env ...string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", path, "orthanc-oauth/cmd/orthanc-oauth") //nolint:gosec // A test chooses the path.
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	cmd.Env = append(cmd.Env, env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", path, err, out)
	}
	return nil
}

// pluginVar is the environment variable that names the plugin under test.
const pluginVar = "ORTHANC_OAUTH_PLUGIN"

// RequireProduct returns the paths of orthanc-oauth and of the plugin. It builds each for this test, unless the
// environment names it.
func RequireProduct(t testing.TB) (binary, plugin string) {
	t.Helper()
	testenv.RequireFullRun(t, testenv.RealProcesses)
	if binary = os.Getenv(binaryVar); binary == "" {
		binary = filepath.Join(t.TempDir(), "orthanc-oauth")
		if err := BuildBinary(t.Context(), binary); err != nil {
			t.Fatal(err)
		}
	}
	if plugin = os.Getenv(pluginVar); plugin != "" {
		return binary, plugin
	}
	testenv.RequireCommand(t, "g++")
	if _, err := os.Stat("/usr/include/orthanc/OrthancCPlugin.h"); err != nil {
		testenv.SkipOrFail(t, "the plugin cannot be built without the package orthanc-dev: %v", err)
	}
	plugin = filepath.Join(t.TempDir(), "libOrthancDicomWebOAuth.so")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-ldflags=-s -w", "-tags", "orthanc", "-buildmode=c-shared", "-o", plugin, "orthanc-oauth/plugin") //nolint:gosec // A test chooses the path.
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the plugin: %v\n%s", err, out)
	}
	return binary, plugin
}
