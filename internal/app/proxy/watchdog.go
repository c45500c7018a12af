package proxy

import "time"

// watchdog ends a transfer on which no byte has moved for too long, in whichever
// direction one is due. Only while the caller is to take bytes is it off.
type watchdog struct {
	timer *time.Timer
	limit time.Duration
}

// newWatchdog returns a watchdog that is off. Bite is called at most once per kick.
func newWatchdog(limit time.Duration, bite func()) *watchdog {
	t := time.AfterFunc(limit, bite)
	t.Stop()
	return &watchdog{timer: t, limit: limit}
}

// kick says that a byte moved and another one is due.
func (w *watchdog) kick() { w.timer.Reset(w.limit) }

// off says that none is due.
func (w *watchdog) off() { w.timer.Stop() }
