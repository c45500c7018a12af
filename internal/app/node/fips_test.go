package node

import (
	"os"
	"os/exec"
	"testing"
)

// Loading the packages of all backends must not use what FIPS 140 does not have:
// it would end Orthanc, whatever its backend.
func TestPackages_LoadUnderFIPS140(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%.2000s", err, out)
	}
}
