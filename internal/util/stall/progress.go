package stall

import (
	"sync/atomic"
	"time"
)

// Progress restarts any number of timers in constant time. It only records the moment, which each
// timer looks up before it fires. The zero value is ready to use, and it is safe for concurrent use.
type Progress struct {
	latest atomic.Pointer[deadline] // that of a timeout of zero, begun at the last call of NoteProgress
}

// NoteProgress restarts the timers that follow p. They must belong to m.
func (m *Meter) NoteProgress(p *Progress) {
	p.latest.Store(new(m.newDeadline(time.Now())))
}

// follower connects a Timer to a Progress.
type follower struct {
	progress *Progress
	timeout  func() time.Duration
	applied  *deadline // the last value of progress.latest that the timer has seen
}

// Follow makes each later progress of p start the timer over, with the duration that timeout returns.
// That function must not use the timer.
func (t *Timer) Follow(p *Progress, timeout func() time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follower = follower{progress: p, timeout: timeout, applied: p.latest.Load()}
}

// Unfollow makes the timer ignore further progress. The progress so far still counts.
func (t *Timer) Unfollow() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended && t.applyProgressLocked() {
		t.timer.Reset(time.Until(t.deadline.at))
	}
	t.follower = follower{}
}

// applyProgressLocked moves the deadline if there is new progress, and reports whether there is.
func (t *Timer) applyProgressLocked() bool {
	if t.follower.progress == nil {
		return false
	}
	latest := t.follower.progress.latest.Load()
	if latest == t.follower.applied {
		return false
	}
	t.follower.applied = latest
	t.deadline = *latest
	t.deadline.at = latest.at.Add(t.follower.timeout())
	return true
}
