package forward

import (
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	testenv.TuneForVirtualTime()
	m.Run()
}
