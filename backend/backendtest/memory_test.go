package backendtest_test

import (
	"testing"

	"go.uber.org/goleak"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/backendtest"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	goleak.VerifyTestMain(m)
}

func TestMemory_KeepsTheContract(t *testing.T) {
	harness := backendtest.Harness{
		Bubble: true,
		Fleet: func(t testing.TB, _ int, _ func(int) backend.Resolver) []backend.Backend {
			m := backend.NewMemory(backend.NewClock(nil))
			t.Cleanup(func() { _ = m.Close(t.Context()) })
			return []backend.Backend{m}
		},
	}
	backendtest.Run(t, harness)
	backendtest.RunSet(t, harness)
}
