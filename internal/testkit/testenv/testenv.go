// Package testenv makes tests independent of the machine and its user.
//
// [ClearEnvironment] hides the user's settings. The Require functions declare that a test needs
// something that not every machine has, such as a program, root or a kind of socket. With -short,
// as in make test, they skip the test even if the machine has it, so the same tests run everywhere.
// Otherwise they skip it only if the requirement is missing, or fail it if
// ORTHANC_OAUTH_REQUIRE_REAL is set, as in make test-real.
package testenv

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

// requireRealEnv is the environment variable that turns a skip into a failure.
const requireRealEnv = "ORTHANC_OAUTH_REQUIRE_REAL"

// RequireFullRun skips the test with -short. A test calls it before it starts a process of the
// product, or looks for something that not every machine has. The summary of make test counts the
// tests by need, which completes the phrase "needs ...".
func RequireFullRun(t testing.TB, need string) {
	t.Helper()
	if IsShortened(t) {
		t.Skip("needs " + need)
	}
}

// These needs are for RequireFullRun.
const (
	RealProcesses     = "real processes of the product"
	InstalledPrograms = "Orthanc, Redis or another installed program"
	Privileges        = "root"
	GitHistory        = "the Git history or a released build"
)

// SkipOrFail ends a test whose requirement is missing. It skips the test, or fails it if
// ORTHANC_OAUTH_REQUIRE_REAL is set.
func SkipOrFail(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(requireRealEnv) != "" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// SkipOnWindows skips a test of something that Windows, or Wine in its place, does not have. It does
// nothing on other systems.
func SkipOnWindows(t testing.TB, reason string) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip(reason)
	}
}

// TempDir is like t.TempDir, but the path has slashes on Windows too. Such a path can be put into
// JSON, and is quoted in messages, without escaping.
func TempDir(t testing.TB) string {
	t.Helper()
	return filepath.ToSlash(t.TempDir())
}

// NeedsNewerOrthanc skips a test that the installed Orthanc is too old for. If
// ORTHANC_OAUTH_NEWEST_ORTHANC is set, it fails the test instead, because a test that even the
// newest Orthanc skips would never run.
func NeedsNewerOrthanc(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("ORTHANC_OAUTH_NEWEST_ORTHANC") != "" {
		t.Fatal("cannot run even in the newest Orthanc:", reason)
	}
	t.Skip("needs a newer Orthanc:", reason)
}

// RequireCommand calls SkipOrFail if a program is not installed.
func RequireCommand(t testing.TB, name string) {
	t.Helper()
	RequireFullRun(t, InstalledPrograms)
	if _, err := exec.LookPath(name); err != nil {
		SkipOnWindows(t, "needs "+name+", which Wine does not have")
		SkipOrFail(t, "needs %s", name)
	}
}

// RequireRoot calls SkipOrFail unless the test runs as root.
func RequireRoot(t testing.TB, purpose string) {
	t.Helper()
	RequireFullRun(t, Privileges)
	SkipOnWindows(t, "needs root on Linux, "+purpose)
	if os.Geteuid() != 0 {
		SkipOrFail(t, "needs root, %s", purpose)
	}
}

// RequireIPv6 calls SkipOrFail if the loopback interface has no IPv6 address.
func RequireIPv6(t testing.TB) {
	t.Helper()
	RequireFullRun(t, "IPv6")
	if !HasIPv6(t) {
		SkipOrFail(t, "needs IPv6")
	}
}

// HasIPv6 reports whether a server can listen on ::1.
func HasIPv6(t testing.TB) bool {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "[::1]:0")
	if err != nil {
		return false
	}
	_ = listener.Close()
	return true
}
