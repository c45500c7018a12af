package node

import (
	"context"
	"log/slog"
	"testing"
)

// The plugin starts a node in the background, so Orthanc may stop while the node is starting. This
// test relies on the race detector.
func TestClose_WhileStarting(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	for range 5 {
		n, err := newNode(t, parseSection(t, w.configSection(secretFile(t, oldSecret), nil)), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			if err := n.Start(); err != nil {
				t.Error(err)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), closeTimeout)
		if err := n.Close(ctx); err != nil {
			t.Error(err)
		}
		cancel()
		<-done
	}
}
