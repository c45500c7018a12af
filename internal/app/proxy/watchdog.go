package proxy

import "time"

// idleWatchdog ends a transfer on which no byte has moved for too long, in whichever
// direction one is due. Only while the caller is to take bytes is it off.
type idleWatchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

// newIdleWatchdog returns a watchdog that is off. Bite is called at most once per kick.
func newIdleWatchdog(timeout time.Duration, onTimeout func()) *idleWatchdog {
	t := time.AfterFunc(timeout, onTimeout)
	t.Stop()
	return &idleWatchdog{timer: t, timeout: timeout}
}

// reset says that a byte moved and another one is due.
func (w *idleWatchdog) reset() { w.timer.Reset(w.timeout) }

// stop says that none is due.
func (w *idleWatchdog) stop() { w.timer.Stop() }
