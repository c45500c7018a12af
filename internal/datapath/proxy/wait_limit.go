package proxy

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// WaitLimits protects the host of the proxy from transfers that wait. Each of them holds one of
// Orthanc's threads, or one of a sidecar's connections. The zero value sets no limit.
type WaitLimits struct {
	// MaxWaiters is how many transfers may wait for busy archives at once, for all archives
	// together. Uploads of Orthanc's jobs count, but are never turned away; see forJobUpload.
	MaxWaiters int
	// Overloaded, if not nil, reports whether the host is running out of threads. Transfers then
	// stop waiting. Each waiting transfer calls it several times a second.
	Overloaded func() bool
}

// waitLimiter enforces WaitLimits.
type waitLimiter struct {
	WaitLimits
	log *slog.Logger

	mu       sync.Mutex
	uploads  int
	queries  []*waitSlot // oldest first
	loggedAt time.Time
}

// waitPriority decides which transfers may wait if there are more than MaxWaiters.
type waitPriority int

const (
	// forQuery gets only a free slot.
	forQuery waitPriority = iota
	// forUpload takes the slot of the oldest query if necessary, because a failed upload costs more.
	forUpload
	// forJobUpload does so too, and may exceed the limit. It holds a job worker instead of an HTTP
	// thread, and ConcurrentJobs bounds those. If it failed at once, its worker would run through
	// Orthanc's whole queue of jobs and fail them all.
	forJobUpload
)

// waitSlot is the permission of one transfer to wait. Its context ends when the slot is revoked.
type waitSlot struct {
	ctx      context.Context
	revoke   context.CancelFunc
	priority waitPriority
}

// acquire returns a slot, or nil if there is none for this priority.
func (l *waitLimiter) acquire(ctx context.Context, priority waitPriority) *waitSlot {
	slot := &waitSlot{priority: priority}
	slot.ctx, slot.revoke = context.WithCancel(ctx)
	if !l.tryAdmit(slot) {
		slot.revoke()
		l.warnRateLimited("too many transfers are waiting")
		return nil
	}
	return slot
}

// tryAdmit counts a slot if the limit allows it. For an upload, it may revoke the slot of the
// oldest query.
func (l *waitLimiter) tryAdmit(slot *waitSlot) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.MaxWaiters > 0 && l.uploads+len(l.queries) >= l.MaxWaiters {
		switch {
		case slot.priority != forQuery && len(l.queries) > 0:
			l.queries[0].revoke()
			l.queries = slices.Delete(l.queries, 0, 1)
		case slot.priority != forJobUpload:
			return false
		}
	}
	if slot.priority != forQuery {
		l.uploads++
	} else {
		l.queries = append(l.queries, slot)
	}
	return true
}

// release frees a slot, also one that has been revoked.
func (l *waitLimiter) release(slot *waitSlot) {
	slot.revoke()
	l.mu.Lock()
	defer l.mu.Unlock()
	if slot.priority != forQuery {
		l.uploads--
	} else if i := slices.Index(l.queries, slot); i >= 0 {
		l.queries = slices.Delete(l.queries, i, i+1)
	}
}

// hostOverloaded reports whether transfers must stop waiting.
func (l *waitLimiter) hostOverloaded() bool {
	if l.Overloaded == nil || !l.Overloaded() {
		return false
	}
	l.warnRateLimited("Orthanc is running out of HTTP threads")
	return true
}

// warnRateLimited logs why transfers fail without waiting, at most once in busyLogInterval.
func (l *waitLimiter) warnRateLimited(reason string) {
	l.mu.Lock()
	due := time.Since(l.loggedAt) >= busyLogInterval
	if due {
		l.loggedAt = time.Now()
	}
	l.mu.Unlock()
	if due {
		l.log.Warn("transfers fail instead of waiting for a slow archive or identity provider, so that other requests are still served; run orthanc-oauth doctor", "reason", reason)
	}
}
