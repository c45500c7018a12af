package aws

import (
	"testing"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	goleak.VerifyTestMain(m)
}
