package backend

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"orthanc-oauth/internal/util/taskgroup"
)

// An operator who waits for the provider to come back learns from the error how soon the node will
// notice.
func TestReachability_ErrorNamesTheProbeInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group := taskgroup.New(slog.New(slog.DiscardHandler))
		w := NewReachability(group.Go, func(string) {})
		refused := errors.New("connection refused")
		w.Ended("key", &Refusal{Code: "NET-002", Reach: Unreachable, Err: refused, Probe: func(context.Context) error { return refused }})
		if got := w.Lost("key").Error(); !strings.HasSuffix(got, "connection refused; retrying about every 5s while requests have no token, otherwise at least every 30s") {
			t.Error(got)
		}
		_ = group.Close(t.Context())
	})
}
