package proxy

import "time"

// idleWatchdog cancels a transfer that has moved no byte in either direction for too long. It is
// stopped while the proxy waits for the caller to read the response.
type idleWatchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

// newIdleWatchdog returns a stopped watchdog. It calls onTimeout at most once for each reset.
func newIdleWatchdog(timeout time.Duration, onTimeout func()) *idleWatchdog {
	t := time.AfterFunc(timeout, onTimeout)
	t.Stop()
	return &idleWatchdog{timer: t, timeout: timeout}
}

// reset starts or restarts the timeout.
func (w *idleWatchdog) reset() { w.timer.Reset(w.timeout) }

// stop suspends the timeout until the next reset.
func (w *idleWatchdog) stop() { w.timer.Stop() }
