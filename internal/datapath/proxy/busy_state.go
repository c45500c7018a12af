package proxy

import (
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// maxBusyWait is how long a transfer may wait for a busy archive, and how long an archive
	// may refuse before transfers stop waiting for it. It is a little less than the documented
	// minute, so that the last attempt and Orthanc's next job still fall within that minute.
	maxBusyWait = 57 * time.Second
	// outageMemory is how long an outage is remembered after its last refusal. Without it,
	// each new job would block one of Orthanc's workers for another minute.
	outageMemory = 5 * time.Minute

	// The pause between two probes of a busy archive doubles within these bounds.
	minProbePause = time.Second
	maxProbePause = 4 * time.Second

	// releasedPerSuccess is two, so that concurrency grows until the archive refuses again.
	// With one, a backlog would drain one transfer at a time.
	releasedPerSuccess = 2

	// busyLogInterval limits the warnings about an archive that alternates between refusals
	// and successes, as an archive with a rate limit does.
	busyLogInterval = time.Minute
)

// busyState tracks the 429 and 503 responses of one archive, and queues the transfers that wait
// to be sent again. Uploads and queries have one busyState each, because an archive that is
// full still answers queries.
//
// The state follows from the times of the refusals since the last success:
//
//	healthy  There has been no refusal.
//	busy     Refused transfers queue. A timer releases one at a time as a probe, and each
//	         success releases two.
//	outage   The refusals have continued for maxBusyWait, or have overloaded the host. Every
//	         transfer gets one attempt, until a success or until outageMemory passes without
//	         a refusal.
//
// A new transfer does not queue before its first attempt, so one request that the archive keeps
// refusing delays no other. The only exception is described at endangersUploads.
type busyState struct {
	log *slog.Logger

	mu            sync.Mutex
	firstRefusal  time.Time // zero in the healthy state
	lastRefusal   time.Time
	loggedAt      time.Time
	refusesNew    bool // a transfer was refused at its first attempt since the last success
	refusesUnread bool // the last refusal came before any of the request body was sent
	retrying      int  // transfers that have been refused and will be sent again

	pausedAt, pausedUntil time.Time // the period of the last Retry-After

	queue      []*queuedTransfer
	probeTimer *time.Timer // nil while the queue is empty
	probeAt    time.Time
	probePause time.Duration
	probes     int // released since the last refusal or success
}

// queuedTransfer is a transfer in the queue of a busyState.
type queuedTransfer struct {
	released chan struct{}
	heldBack bool // the transfer is an unsent upload that could not be repeated after a refusal
}

// busyRefusal describes one 429 or 503 response.
type busyRefusal struct {
	firstAttempt bool
	bodyUnread   bool
	retryAfter   time.Duration
}

// recordRefusal notes a refusal. It returns the time at which the archive will be in an outage
// if the refusals continue, and whether the refusal should be logged.
func (s *busyState) recordRefusal(r busyRefusal) (outageAt time.Time, shouldLog bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if !s.continuesRefusalsLocked(now) {
		s.firstRefusal = now
		s.resetProbesLocked(now)
		if shouldLog = now.Sub(s.loggedAt) >= busyLogInterval; shouldLog {
			s.loggedAt = now
		}
	}
	s.lastRefusal, s.probes = now, 0
	s.refusesNew = s.refusesNew || r.firstAttempt
	s.refusesUnread = r.bodyUnread
	if r.retryAfter > 0 {
		s.pausedAt = now
		s.pausedUntil = now.Add(r.retryAfter)
	}
	return s.firstRefusal.Add(maxBusyWait), shouldLog
}

// pauseLeft returns what is left of the last Retry-After.
func (s *busyState) pauseLeft() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(0, time.Until(s.pausedUntil))
}

// endPause takes the time at which a request with a 2xx response began. One that was already running at the
// refusal proves nothing, because the archive had admitted it before.
func (s *busyState) endPause(beganAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if beganAt.After(s.pausedAt) {
		s.pausedUntil = time.Time{}
	}
}

// continuesRefusalsLocked reports whether a refusal at this time belongs to the earlier ones.
// Two isolated refusals that are minutes apart are no outage.
func (s *busyState) continuesRefusalsLocked(now time.Time) bool {
	switch gap := now.Sub(s.lastRefusal); {
	case s.firstRefusal.IsZero():
		return false
	case s.lastRefusal.Sub(s.firstRefusal) >= maxBusyWait:
		return gap < outageMemory
	default:
		return gap < maxBusyWait
	}
}

// beginOutage moves a busy archive to the outage state ahead of time.
func (s *busyState) beginOutage() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.firstRefusal.IsZero() {
		s.firstRefusal = earlierTime(s.firstRefusal, s.lastRefusal.Add(-maxBusyWait))
	}
}

// recordSuccess notes that the archive has processed a request.
func (s *busyState) recordSuccess() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.firstRefusal, s.refusesNew = time.Time{}, false
	if len(s.queue) > 0 {
		s.releaseLocked(releasedPerSuccess)
		s.resetProbesLocked(time.Now())
	}
}

// addRetrying counts transfers that begin or stop retrying.
func (s *busyState) addRetrying(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retrying += n
}

// endangersUploads reports whether sending an upload that cannot be repeated would probably lose
// it, and returns the time at which the outage begins. That is the case if the archive reads
// uploads before it refuses them. Such an upload queues before its first attempt, and is used as
// a probe only if no upload that can be repeated is waiting.
func (s *busyState) endangersUploads() (outageAt time.Time, endangers bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.firstRefusal.Add(maxBusyWait), s.endangersUploadsLocked()
}

func (s *busyState) endangersUploadsLocked() bool {
	return s.refusesNew && !s.refusesUnread && time.Since(s.firstRefusal) < maxBusyWait
}

// enqueue adds a waiter. The caller must call dequeue when it stops waiting.
func (s *busyState) enqueue(w *queuedTransfer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.heldBack && !s.endangersUploadsLocked() {
		close(w.released)
		return
	}
	s.queue = append(s.queue, w)
	s.scheduleProbeLocked()
}

// dequeue removes a waiter, unless it has been released.
func (s *busyState) dequeue(w *queuedTransfer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.queue, w); i >= 0 {
		s.queue = slices.Delete(s.queue, i, i+1)
		s.scheduleProbeLocked()
	}
}

// releaseLocked releases up to n waiters from the front of the queue.
func (s *busyState) releaseLocked(n int) {
	n = min(n, len(s.queue))
	for _, w := range s.queue[:n] {
		close(w.released)
	}
	s.queue = slices.Delete(s.queue, 0, n)
}

// releaseProbes releases a waiter to find out whether the archive has recovered. If earlier probes
// have not been refused, the archive is working on them, which can take an hour. Their number then
// doubles, so that the queue does not wait for their end.
func (s *busyState) releaseProbes() {
	defer taskgroup.Recover(s.log, "probe of a busy archive")
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Before(s.probeAt) {
		return // The timer was reset while this call waited for the lock.
	}
	if s.probes > 0 || s.retrying == 0 || !s.endangersUploadsLocked() {
		n := min(max(s.probes, 1), len(s.queue))
		s.releaseLocked(n)
		s.probes += n
	} else if i := slices.IndexFunc(s.queue, func(w *queuedTransfer) bool { return !w.heldBack }); i >= 0 {
		close(s.queue[i].released)
		s.queue = slices.Delete(s.queue, i, i+1)
		s.probes++
	}
	s.probePause = min(2*s.probePause, maxProbePause)
	s.probeAt = now.Add(withJitter(s.probePause))
	s.scheduleProbeLocked()
}

// resetProbesLocked begins again with the shortest pause.
func (s *busyState) resetProbesLocked(now time.Time) {
	s.probes, s.probePause = 0, minProbePause
	s.probeAt = now.Add(withJitter(s.probePause))
	s.scheduleProbeLocked()
}

// scheduleProbeLocked makes the timer run exactly while there are waiters.
func (s *busyState) scheduleProbeLocked() {
	switch {
	case len(s.queue) > 0 && s.probeTimer == nil:
		s.probeTimer = time.AfterFunc(time.Until(s.probeAt), s.releaseProbes)
	case len(s.queue) > 0:
		s.probeTimer.Reset(time.Until(s.probeAt))
	case s.probeTimer != nil:
		s.probeTimer.Stop()
		s.probeTimer = nil
	}
}

// withJitter adds up to a quarter, so that the instances of a fleet do not probe in step.
func withJitter(pause time.Duration) time.Duration { return pause + rand.N(pause/4+1) }
