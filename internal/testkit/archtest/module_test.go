package archtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// module is this module's path. In patterns, "./x" means its package x.
const module = "orthanc-oauth"

// testSupportPackages lists the packages that support tests and are not part of the product.
var testSupportPackages = []string{"./internal/testkit/...", "./cmd/orthanc-oauth-lab/...", "./chaos/..."}

// matchesPattern reports whether an import path matches a pattern. A pattern that ends in /...
// matches a whole tree; any other must match exactly.
func matchesPattern(pattern, path string) bool {
	pattern = fullPath(pattern)
	if tree, ok := strings.CutSuffix(pattern, "/..."); ok {
		return path == tree || strings.HasPrefix(path, tree+"/")
	}
	return path == pattern
}

// fullPath replaces a leading "./" by the module's path.
func fullPath(pattern string) string {
	if rest, ok := strings.CutPrefix(pattern, "./"); ok {
		return module + "/" + rest
	}
	return pattern
}

func matchesAny(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matchesPattern(p, path) })
}

// moduleRoot returns the nearest enclosing folder that has a go.mod.
func moduleRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			t.Fatal("no go.mod above the test")
		}
		dir = parent
	}
}
