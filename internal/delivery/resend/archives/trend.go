package archives

import "time"

// A trend covers five minutes.
const (
	TrendInterval = 30 * time.Second
	trendSamples  = 11
)

// IsNotShrinking reports whether as many images wait as five minutes ago, or more.
func (a *Archive) IsNotShrinking() bool {
	return len(a.trend) == trendSamples && a.trend[trendSamples-1] >= a.trend[0]
}

// SampleTrend must be called every TrendInterval, with the number of images that wait for their turn.
func (a *Archive) SampleTrend(images int) {
	if images > 0 && a.outage == nil {
		a.trend = append(a.trend, images)
		a.trend = a.trend[max(0, len(a.trend)-trendSamples):]
	} else {
		a.trend = nil
	}
}
