package resend

import (
	"context"
	"time"
)

// A trend covers five minutes.
const (
	trendInterval = 30 * time.Second
	trendSamples  = 11
)

// trend holds the recent numbers of waiting images of an archive that works, the oldest first.
type trend struct{ samples []int }

func (t *trend) add(images int) {
	t.samples = append(t.samples, images)
	t.samples = t.samples[max(0, len(t.samples)-trendSamples):]
}

// isNotShrinking reports whether as many images wait as five minutes ago, or more.
func (t *trend) isNotShrinking() bool {
	return len(t.samples) == trendSamples && t.samples[trendSamples-1] >= t.samples[0]
}

// sampleTrends counts the images that only wait for their turn. Those of failed studies are left out,
// because faster uploads would not help them.
func (e *Engine) sampleTrends(context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for hash := range e.servers.byHash {
		archive := e.archiveLocked(hash)
		if images := e.queueOfLocked(hash).Images; images > 0 && archive.outage == nil {
			archive.trend.add(images)
		} else {
			archive.trend = trend{}
		}
	}
	return nil
}
