package backend

import (
	"context"
	"sync/atomic"
	"time"
)

// Clock is a monotonic clock that also counts the time during which the machine was suspended.
//
// Linux's monotonic clock stops during a suspend, so an expired token would still look valid
// afterwards. [Clock.Watch] compares it with the wall clock once a second and advances the Clock by
// the missing time. A forward step of the wall clock looks the same, and costs at most one early
// refresh per key. A backward step has no effect.
type Clock struct {
	base      time.Time        // monotonic reading at which the Clock is zero
	wall      func() time.Time // injected by tests that skew or step it
	suspended atomic.Int64     // nanoseconds that the monotonic clock missed
}

// NewClock returns a Clock that starts at zero. It reads the wall clock with wall, or with time.Now
// if wall is nil.
func NewClock(wall func() time.Time) *Clock {
	if wall == nil {
		wall = time.Now
	}
	return &Clock{base: time.Now(), wall: wall}
}

// Now returns the time since the Clock was made, suspends included.
func (c *Clock) Now() time.Duration { return time.Since(c.base) + time.Duration(c.suspended.Load()) }

// Wall returns the wall clock time. Use it only for times that must be compared across a restart or
// between nodes.
func (c *Clock) Wall() time.Time { return c.wall() }

// minSuspend is the smallest difference between the clocks that counts as a suspend. NTP slewing
// stays far below it, at 0.5 ms per second or less.
const minSuspend = time.Second

// Watch checks for a suspend once a second until ctx ends, and calls onSuspend with the length of
// each one.
func (c *Clock) Watch(ctx context.Context, onSuspend func(time.Duration)) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	// Round(0) strips the monotonic reading, so that Sub below compares wall clock times.
	mono, wall := time.Since(c.base), c.wall().Round(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		m, w := time.Since(c.base), c.wall().Round(0)
		if missed := w.Sub(wall) - (m - mono); missed >= minSuspend {
			c.suspended.Add(int64(missed))
			onSuspend(missed)
		}
		mono, wall = m, w
	}
}
