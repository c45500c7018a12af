package testenv

import (
	"crypto/fips140"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// RepeatInFIPSMode runs the calling top-level test once more, in a child process with fips140=mode in GODEBUG,
// because Go reads that setting only at the start. It does nothing in that child.
func RepeatInFIPSMode(t *testing.T, mode string) {
	t.Helper()
	if fips140.Enabled() {
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run", "^"+t.Name()+"$") //nolint:gosec // It is this test binary.
	cmd.Env = append(os.Environ(), "GODEBUG=fips140="+mode)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Errorf("with fips140=%s: %v\n%.3000s", mode, err, out)
	}
}
