package stall

import (
	"context"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// MaxExtension limits how far stalls postpone a deadline. A caller waits 10 s for a token, and a
// starved node must still have time to request one itself if Redis or a peer has really failed. The
// stall that exceeds the limit counts in full, so a process that was frozen for long does not time
// out at the moment when it continues.
const MaxExtension = 3 * time.Second

// deadline is a point in time that stalls postpone. Its user provides the locking.
type deadline struct {
	meter    *Meter
	at       time.Time
	seen     time.Duration // the meter's total at the last call of postpone
	extended time.Duration
}

func (m *Meter) newDeadline(at time.Time) deadline {
	return deadline{meter: m, at: at, seen: m.sample()}
}

// postpone moves the deadline by the stalls since the last call, and reports whether it has moved.
func (d *deadline) postpone() bool {
	stalled := d.meter.sample() - d.seen
	if stalled == 0 || d.extended >= MaxExtension {
		return false
	}
	d.at, d.seen, d.extended = d.at.Add(stalled), d.seen+stalled, d.extended+stalled
	return true
}

// Timer is like the timer of time.AfterFunc, but does not count stalls.
type Timer struct {
	stopMeter func() time.Duration

	mu       sync.Mutex
	deadline deadline
	follower follower
	timer    *time.Timer
	ended    bool // the timer has fired or was stopped
}

// AfterFunc calls f once the process has been able to run for d.
func (m *Meter) AfterFunc(d time.Duration, f func()) *Timer {
	t := &Timer{stopMeter: m.Start(), deadline: m.newDeadline(time.Now().Add(d))}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(d, func() {
		defer taskgroup.Recover(nil, "timeout")
		if t.expireOrRearm() {
			t.stopMeter()
			f()
		}
	})
	return t
}

// expireOrRearm reports whether the timer has expired. If stalls or progress have postponed the
// deadline, it waits for the rest instead.
func (t *Timer) expireOrRearm() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return false
	}
	t.applyProgressLocked()
	t.deadline.postpone()
	if left := time.Until(t.deadline.at); left > 0 {
		t.timer.Reset(left)
		return false
	}
	t.ended = true
	return true
}

// Reset starts the timer over with the duration d, unless it has fired or was stopped.
func (t *Timer) Reset(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.applyProgressLocked() // Earlier progress must not override the new deadline later.
		t.deadline = t.deadline.meter.newDeadline(time.Now().Add(d))
		t.timer.Reset(d)
	}
}

// Stop keeps the timer from firing.
func (t *Timer) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.timer.Stop()
	t.stopMeter()
}

func (t *Timer) currentDeadline() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.deadline.postpone()
	}
	return t.deadline.at
}

// WithTimeout is like context.WithTimeout, but does not count stalls. The context's Deadline
// therefore moves. Code that copies it to a socket needs [Meter.Conn] or [HideDeadline].
func (m *Meter) WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	inner, cancel := context.WithCancelCause(parent)
	timer := m.AfterFunc(d, func() { cancel(context.DeadlineExceeded) })
	return &timeoutContext{Context: parent, inner: inner, timer: timer}, func() { timer.Stop(); cancel(nil) }
}

// timeoutContext takes its values from the parent, not from inner. Derived contexts would otherwise
// find inner among the values, and end with its error context.Canceled after a timeout.
type timeoutContext struct {
	context.Context
	inner context.Context
	timer *Timer
}

// Deadline implements context.Context.
func (c *timeoutContext) Deadline() (time.Time, bool) {
	own := c.timer.currentDeadline()
	if inherited, ok := c.Context.Deadline(); ok && inherited.Before(own) {
		return inherited, true
	}
	return own, true
}

// Done implements context.Context.
func (c *timeoutContext) Done() <-chan struct{} { return c.inner.Done() }

// Err implements context.Context.
func (c *timeoutContext) Err() error {
	err := c.inner.Err()
	if err != nil && context.Cause(c.inner) == context.DeadlineExceeded { //nolint:errorlint // WithTimeout passes exactly this value
		return context.DeadlineExceeded
	}
	return err
}

// AfterFunc lets package context cancel derived contexts without a goroutine for each.
func (c *timeoutContext) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.inner, f) }

// HideDeadline returns a context that ends with ctx, but reports no deadline. It is meant for
// net.Dialer, which would hold on to the deadline that it sees first.
func HideDeadline(ctx context.Context) context.Context { return hiddenDeadline{ctx} }

type hiddenDeadline struct{ context.Context }

// Deadline implements context.Context.
func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }
