package resend

import (
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// maxShortSeeds limits the seeds of each random test with -short.
const maxShortSeeds = 2

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	testenv.TuneForVirtualTime()
	m.Run()
}

// limitSeeds returns how many of the wanted seeds a random test runs.
func limitSeeds(t *testing.T, wanted uint64) uint64 {
	if testenv.IsShortened(t) {
		return min(wanted, maxShortSeeds)
	}
	return wanted
}
