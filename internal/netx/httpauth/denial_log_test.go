package httpauth

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestDenialLog_IsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r DenialLog
		var text strings.Builder
		log, req := slog.New(slog.NewTextHandler(&text, nil)), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		req.SetBasicAuth("canary", "canary")
		for range 1000 {
			r.Record(log, req, "wrong")
		}
		if got := strings.Count(text.String(), "event=credentials_refused address=192.0.2.1 reason=wrong unlogged=0"); got != denialBurst {
			t.Errorf("%d lines, want %d", got, denialBurst)
		}
		time.Sleep(time.Minute)
		r.Record(log, req, "wrong")
		if !strings.HasSuffix(text.String(), "unlogged=980\n") || strings.Contains(text.String(), "canary") {
			t.Errorf("log:\n%s", text.String())
		}
	})
}
