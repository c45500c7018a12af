package admin

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/ops/diagnosis"
)

// The status may show no problem, for example if the first join ends right after the delete.
func TestAdmin_ClearNamesThePeersThatHaveNotConfirmed(t *testing.T) {
	h := newTestHandler(t, func(cfg *Config) {
		cfg.Status = func(context.Context) diagnosis.Status {
			return diagnosis.Status{Backend: diagnosis.BackendStatus{State: "ok"}}
		}
		cfg.ClearCache = func(ctx context.Context) error {
			backend.DeleteReportFrom(ctx).Add(backend.Unconfirmed{Name: "orthanc-2"}, backend.Unconfirmed{Name: "orthanc-3", LacksKey: true})
			return nil
		}
	})
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/cache/clear", "")
	for _, want := range []string{`"orthanc-2 did not confirm the delete`, "may still use the old tokens", "does not apply to orthanc-3,"} {
		if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), want) {
			t.Errorf("status %d, want %q in: %s", w.Code, want, w.Body)
		}
	}
}

func TestAdmin_FailedInvalidateKeepsItsNote(t *testing.T) {
	h := newTestHandler(t, func(cfg *Config) {
		cfg.Invalidate = func(context.Context, string) (diagnosis.TestResult, error) {
			return diagnosis.TestResult{Note: "orthanc-2 did not confirm the delete"}, context.DeadlineExceeded
		}
	})
	w := serveRequest(t, h, http.MethodPost, "/dicomweb-oauth/servers/pacs/invalidate", "")
	if w.Code == http.StatusOK || !strings.Contains(w.Body.String(), "orthanc-2 did not confirm") {
		t.Errorf("status %d: %s", w.Code, w.Body)
	}
}
