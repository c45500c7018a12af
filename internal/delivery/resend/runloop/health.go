package runloop

import (
	"cmp"
	"time"
)

const (
	// faultAfter is how long an activity must keep failing before operators are told. A restart of the
	// database is shorter.
	faultAfter = time.Minute
	// recoveredAfter is how long an activity must go without a failure. One success is not enough,
	// because a round may end before it comes to the job that always fails.
	recoveredAfter = 3 * ErrorPause
)

// Fault describes a part of the engine's work that keeps failing or panicking.
type Fault struct {
	Activity string // It completes the sentence "The plugin cannot ...".
	Since    time.Time
	Error    string // This is the latest error.
}

// failureStreak is a Fault that may not have lasted long enough to be reported.
type failureStreak struct {
	Fault
	lastAt time.Time
}

// RunActivity runs one round of a recurring activity, recovers from its panic, and notes the result.
func (r *Runtime) RunActivity(activity string, task func() error) error {
	err := r.RunRecovering(activity, task)
	r.Lock()
	defer r.Unlock()
	now := time.Now()
	streak := r.failureStreaks[activity]
	if err != nil {
		r.failureStreaks[activity] = failureStreak{Fault{activity, cmp.Or(streak.Since, now), err.Error()}, now}
	} else if now.Sub(streak.lastAt) >= recoveredAfter {
		delete(r.failureStreaks, activity)
	}
	return err
}

// FaultLocked returns the fault that has lasted longest, or nil. If several activities fail, the
// cause is usually the same.
func (r *Runtime) FaultLocked() (oldest *Fault) {
	for _, streak := range r.failureStreaks {
		hasLasted := streak.lastAt.Sub(streak.Since) >= faultAfter
		if hasLasted && (oldest == nil || cmp.Or(streak.Since.Compare(oldest.Since), cmp.Compare(streak.Activity, oldest.Activity)) < 0) {
			oldest = &streak.Fault
		}
	}
	return oldest
}

// IsLoadingLocked reports whether the stored backlog has yet to be read, although nothing has failed.
func (r *Runtime) IsLoadingLocked() bool { return !r.loaded && len(r.failureStreaks) == 0 }

// ClearFaults forgets all failures so far.
func (r *Runtime) ClearFaults() { r.WithLock(func() { clear(r.failureStreaks) }) }
