//go:build linux

package archtest

import (
	"os"
	"os/exec"
	"testing"
)

// runWithStandIns runs a shell script in a new folder, with the root of the module in $0 and args from $1 on.
// In the script, "fake FILE COMMANDS" writes a stand-in for a program, and "real NAME..." links programs into bin.
func runWithStandIns(t *testing.T, script string, args ...string) (output string, err error) {
	t.Helper()
	const functions = `
mkdir bin scripts build
fake() { printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod +x "$1"; }
real() { for program; do ln -s "$(command -v $program)" bin; done; }
`
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", functions + script, moduleRoot(t)}, args...)...)
	cmd.Dir = t.TempDir()
	// The make that runs the tests exports its variables, such as SHORT, which would change what the script does.
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + cmd.Dir}
	out, err := cmd.CombinedOutput()
	return string(out), err
}
