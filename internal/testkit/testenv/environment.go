package testenv

import (
	"os"
	"regexp"
	"runtime"
	"strings"
)

// clearedEnv marks an environment that ClearEnvironment has cleared. A test that runs its own
// binary again may give the child variables, and the child's TestMain must not remove them.
const clearedEnv = "ORTHANC_OAUTH_TEST_CLEARED"

var (
	// keptVariables matches the variables that steer the tests, and those that the go command needs
	// when a test builds a program. Go's own names have no underscore, unlike those of Google's SDK.
	keptVariables = regexp.MustCompile(`^(` +
		`ORTHANC_OAUTH_(REQUIRE_REAL|BINARY|PLUGIN|ORTHANC|NEWEST_ORTHANC)|PROMISE_UPDATE|` +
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
	if os.Getenv(clearedEnv) != "" {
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
	resetFileDefaults()
}

func isKept(name string) bool {
	if runtime.GOOS == "windows" && keptOnWindows.MatchString(name) {
		return true
	}
	return keptVariables.MatchString(name)
}
