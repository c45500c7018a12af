// Package stall provides timeouts that do not count the time during which this process could not
// run.
//
// Under a CPU limit of 100m, a busy process runs for 10 ms and is then suspended for 90 ms. An
// ordinary timeout of 250 ms leaves it 25 ms for its own part of an exchange, so the process would
// blame the other side for its own delay. A [Meter] detects such stalls by how late a timer fires.
// In a process that does not stall, its timeouts behave like ordinary ones.
// Longer timeouts would be simpler, but would slow down every real failover.
//
// Stalls extend the timeouts for Redis and for peers, and the lease of a Redis lock. They do not extend
// a caller's wait for a token, the time for finding a leader, token lifetimes, or memberlist's probes,
// which slow down by themselves.
package stall

import (
	"runtime"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// sampleInterval is the period of a Meter's timer. A delay counts as a stall only if it is longer
// than this too, because timers are imprecise, on Windows by up to 16 ms.
const sampleInterval = 20 * time.Millisecond

// Meter adds up the stalls of this process. It measures only after Start and while a timeout is
// running, so it costs an idle process nothing. The zero value is ready to use, and all methods are
// safe for concurrent use.
type Meter struct {
	mu    sync.Mutex
	users int         // measurements in progress
	timer *time.Timer // nil until the first use
	due   time.Time   // when timer should fire
	total time.Duration
}

// Record adds a stall that the Meter did not observe itself. Tests need it, because timers are
// never late in virtual time.
func (m *Meter) Record(stall time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.total += stall
}

// sample returns the sum of all stalls. That includes a stall that has just ended, because after a
// stall all overdue timers fire in no particular order.
func (m *Meter) sample() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if late := time.Since(m.due); m.users > 0 && late >= 0 {
		if late > sampleInterval {
			m.total += late
		}
		m.scheduleLocked()
	}
	return m.total
}

func (m *Meter) scheduleLocked() {
	m.due = time.Now().Add(sampleInterval)
	if m.timer == nil {
		m.timer = time.AfterFunc(sampleInterval, func() {
			defer taskgroup.Recover(nil, "measure stalls")
			// A timer's goroutine overtakes the others that are ready to run, but one that has received a
			// response must wait for its turn. With hundreds of busy goroutines, that wait is a stall too.
			runtime.Gosched()
			m.sample()
		})
	} else {
		m.timer.Reset(sampleInterval)
	}
}

// Start begins to measure. The caller must call stop, which returns for how long the process has
// stalled in between. Further calls of stop return the same result.
func (m *Meter) Start() (stop func() time.Duration) {
	m.mu.Lock()
	if m.users++; m.users == 1 {
		m.scheduleLocked()
	}
	m.mu.Unlock()
	before := m.sample()
	return sync.OnceValue(func() time.Duration {
		stalled := m.sample() - before
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.users--; m.users == 0 {
			m.timer.Stop()
		}
		return stalled
	})
}
