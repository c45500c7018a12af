package admin

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/util/localonly"
)

// The status may show no problem, for example if the first join ends right after the delete.
func TestAdmin_ClearSaysThatNoPeerHasResponded(t *testing.T) {
	h := newTestHandler(t, func(cfg *Config) {
		cfg.Status = func(context.Context) Status { return Status{Backend: BackendStatus{State: "ok"}} }
		cfg.ClearCache = func(ctx context.Context) error {
			localonly.Mark(ctx)
			return nil
		}
	})
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "may still use the old tokens") {
		t.Errorf("status %d: %s", w.Code, w.Body)
	}
}
