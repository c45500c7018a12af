package proxy

import "time"

// idleWatchdog cancels a transfer that has moved no byte in either direction for too long. It is
// stopped while the proxy waits for the caller to read the response.
type idleWatchdog struct {
	timeout   time.Duration
	onTimeout func() // called at most once for each start or reset
	timer     *time.Timer
}

// start begins the first timeout. It must be called before reset.
func (w *idleWatchdog) start() { w.timer = time.AfterFunc(w.timeout, w.onTimeout) }

// reset restarts the timeout.
func (w *idleWatchdog) reset() { w.timer.Reset(w.timeout) }

// stop suspends the timeout until the next reset.
func (w *idleWatchdog) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}
