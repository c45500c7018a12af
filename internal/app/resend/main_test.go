package resend

import (
	"flag"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// maxShortSeeds limits the seeds of each random test with -short.
const maxShortSeeds = 2

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	testenv.TuneForVirtualTime()
	flag.Parse()
	if testing.Short() {
		*randomSeeds = min(*randomSeeds, maxShortSeeds)
		*forwardSeeds = min(*forwardSeeds, maxShortSeeds)
	}
	m.Run()
}
