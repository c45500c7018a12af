package outage

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff_WaitsForHalfAnHourInEachOutageAndSaysSoOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var notices []string
		b := Backoff{Notify: func(text string) { notices = append(notices, text) }}
		for range 2 {
			began := time.Now()
			attempts := 0
			for ; b.Pause(t.Context(), "HTTP 502", 0) == nil; attempts++ {
			}
			if took := time.Since(began); took < MaxWait || took > MaxWait+maxPause || attempts > 70 {
				t.Errorf("%d attempts took %v", attempts, took)
			}
			b.Reset()
		}
		if len(notices) != 4 || !strings.Contains(notices[0], "HTTP 502") || !strings.Contains(notices[1], "Continuing") {
			t.Errorf("the notices are %q", notices)
		}
	})
}

func TestBackoff_HonoursRetryAfterUnlessItIsTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := Backoff{Notify: func(string) {}}
		began := time.Now()
		if err := b.Pause(t.Context(), "", 10*time.Minute); err != nil || time.Since(began) != 10*time.Minute {
			t.Errorf("the pause ends with %v after %v", err, time.Since(began))
		}
		if err := b.Pause(t.Context(), "", 21*time.Minute); !errors.Is(err, ErrTooLong) || time.Since(began) != 10*time.Minute {
			t.Errorf("the second pause ends with %v after %v", err, time.Since(began))
		}
	})
}
