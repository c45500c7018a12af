// Package testenv ends a test that lacks something of the machine: a package, root, a
// kind of socket. Where everything is to be real, as in CI, that is a failure.
package testenv

import (
	"os"
	"os/exec"
	"testing"
	"time"
)

// Slack is for how long a busy machine may stand still in a test on real time. Add it
// to every bound there: without it the test measures the machine.
const Slack = 5 * time.Second

// requireRealEnv is the environment variable that turns a skip into a failure.
const requireRealEnv = "ORTHANC_OAUTH_REQUIRE_REAL"

// Missing skips the test, or fails it where nothing may be missing.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(requireRealEnv) != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// Command ends the test where a program is not installed.
func Command(t testing.TB, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		Missing(t, "needs %s", name)
	}
}

// Root ends the test where it does not run as root.
func Root(t testing.TB, purpose string) {
	t.Helper()
	if os.Geteuid() != 0 {
		Missing(t, "needs root, %s", purpose)
	}
}
