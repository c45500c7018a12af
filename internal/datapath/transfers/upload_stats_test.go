package transfers

import (
	"slices"
	"testing"
	"time"
)

func TestUploadWindow_DropsCountsAfter24Hours(t *testing.T) {
	var d uploadWindow
	start := time.Date(2026, 1, 2, 3, 59, 0, 0, time.UTC)
	d.advanceTo(start).Sent[23] = 5
	for _, c := range []struct {
		after time.Duration
		index int // the bucket that holds the 5; -1 if it has been dropped
	}{{0, 23}, {time.Minute, 22}, {-time.Hour, 22}, {23 * time.Hour, 0}, {24 * time.Hour, -1}, {1000 * time.Hour, -1}} {
		if at := slices.Index(d.advanceTo(start.Add(c.after)).Sent[:], 5); at != c.index {
			t.Errorf("after %v it is at %d, want %d", c.after, at, c.index)
		}
	}
}
