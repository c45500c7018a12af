package backendtest_test

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"strings"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/backendtest"
)

var runsFaultyBackend = flag.Bool("backendtest.faulty", false, "run the suite on a backend that fails it")

// callersContextBackend makes the usual mistake of a first backend.
type callersContextBackend struct{ *backend.Memory }

func (b callersContextBackend) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	return b.Memory.Fill(ctx, key, want, func(context.Context) (backend.Seal, error) { return fill(ctx) })
}

// The suite has to fail, so it runs in a child process.
func TestRun_NamesABackendThatPassesOnTheCallersContext(t *testing.T) {
	if *runsFaultyBackend {
		backendtest.Run(t, backendtest.Harness{
			Bubble: true,
			Fleet: func(t testing.TB, _ int, _ func(int) backend.Resolver) []backend.Backend {
				m := backend.NewMemory(nil)
				t.Cleanup(func() { _ = m.Close(context.Background()) })
				return []backend.Backend{callersContextBackend{m}}
			},
		})
		return
	}
	out, err := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$", "-backendtest.faulty").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "passes the caller's context to the fill") || strings.Contains(string(out), "panic") {
		t.Errorf("%v\n%.3000s", err, out)
	}
}
