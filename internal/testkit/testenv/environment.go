package testenv

import (
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	// childPrefix begins the names of the variables that only tests set. A test binary that finds one
	// was started by a test, which may have given it other variables that must not be removed.
	childPrefix = "ORTHANC_OAUTH_TEST_"
	// clearedEnv gives every child such a variable, unless its test replaces the whole environment.
	clearedEnv = childPrefix + "CLEARED"
)

var (
	// keptVariables matches the variables that steer the tests, and those that the go command needs
	// when a test builds a program. Go's own names have no underscore, unlike those of Google's SDK.
	keptVariables = regexp.MustCompile(`^(` +
		`ORTHANC_OAUTH_(REQUIRE_REAL|BINARY|PLUGIN|ORTHANC|NEWEST_ORTHANC|RELEASES)|` +
		`PATH|HOME|TMPDIR|XDG_(CACHE|CONFIG)_HOME|GO[A-Z0-9]+|CGO_\w+|CC)$`)
	// keptOnWindows matches the variables that Windows and Wine need to start a program.
	keptOnWindows = regexp.MustCompile(`(?i)^(` +
		`PATH(EXT)?|COMSPEC|SYSTEM(ROOT|DRIVE)|WINDIR|PROGRAM.*|TE?MP|USERPROFILE|(LOCAL)?APPDATA|WINE\w*)$`)
)

// ClearEnvironment hides the user's environment from the tests of a package, and from the programs
// that they start. Every TestMain calls it first. It removes all variables except those that the
// tests need, so proxies, cloud accounts, the terminal and the locale have no effect, and neither
// has a variable that the product learns to read later. It also sets the time zone, the umask and
// the temporary folder.
func ClearEnvironment() {
	if slices.ContainsFunc(os.Environ(), func(assignment string) bool { return strings.HasPrefix(assignment, childPrefix) }) {
		return
	}
	for _, assignment := range os.Environ() {
		name, _, _ := strings.Cut(assignment, "=")
		if !isKept(name) {
			_ = os.Unsetenv(name) // It fails only for the nameless entries of Windows.
		}
	}
	_ = os.Setenv(clearedEnv, "1")
	_ = os.Setenv("TZ", "UTC")
	if runtime.GOOS == "windows" {
		time.Local = time.UTC // Go ignores TZ on Windows.
	}
	resetFileDefaults()
}

func isKept(name string) bool {
	if runtime.GOOS == "windows" && keptOnWindows.MatchString(name) {
		return true
	}
	return keptVariables.MatchString(name)
}
