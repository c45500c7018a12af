package compattest

import (
	"cmp"
	_ "embed"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

const (
	binaryFile = "orthanc-oauth"
	pluginFile = "libOrthancDicomWebOAuth.so"
)

//go:embed released.txt
var releasedCommits string

// Build is one build of the product.
type Build struct {
	// Name is "current" or the commit of a released build. A released build reports this commit as
	// its version.
	Name           string
	Binary, Plugin string
}

// Commits returns the released commits, oldest first.
func Commits() []string { return strings.Fields(releasedCommits) }

// Releases returns the released builds, oldest first. It skips or fails the test if a build is
// missing.
func Releases(t *testing.T) []Build {
	t.Helper()
	testenv.RequireFullRun(t, testenv.GitHistory)
	var builds []Build
	for _, commit := range Commits() {
		dir := filepath.Join(ModuleRoot(t), "build", "before", commit)
		build := Build{Name: commit, Binary: filepath.Join(dir, binaryFile), Plugin: filepath.Join(dir, pluginFile)}
		if !fileExists(build.Binary) || !fileExists(build.Plugin) {
			testenv.SkipOrFail(t, "the released build %s is missing: make before builds it", commit)
		}
		builds = append(builds, build)
	}
	return builds
}

// Current returns the build under test, which ORTHANC_OAUTH_BINARY and ORTHANC_OAUTH_PLUGIN name.
// If they name no build, it skips or fails the test. It does not fall back to build/, because the
// files there could be out of date.
func Current(t *testing.T) Build {
	t.Helper()
	testenv.RequireFullRun(t, testenv.RealProcesses)
	binary := os.Getenv("ORTHANC_OAUTH_BINARY")
	plugin := cmp.Or(os.Getenv("ORTHANC_OAUTH_PLUGIN"), filepath.Join(filepath.Dir(binary), pluginFile))
	if !fileExists(binary) || !fileExists(plugin) {
		testenv.SkipOrFail(t, "ORTHANC_OAUTH_BINARY and ORTHANC_OAUTH_PLUGIN do not name a build: make promise sets them")
	}
	return Build{Name: "current", Binary: binary, Plugin: plugin}
}

// fileExists reports whether a file exists. The call also tells go test that a cached result is
// out of date once the file changes.
func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
