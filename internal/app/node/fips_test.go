package node

import (
	"os"
	"os/exec"
	"testing"
)

// Initializing the backend packages must not use an algorithm that FIPS 140 forbids. That would
// crash Orthanc, whichever backend is configured.
func TestPackages_LoadUnderFIPS140(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%.2000s", err, out)
	}
}
