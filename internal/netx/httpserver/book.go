package httpserver

import (
	"container/list"
	"net/netip"
	"sync"
	"time"
)

// connState is what is known of a connection.
type connState int

const (
	stateUnauthenticated connState = iota // no request on it has carried credentials
	stateBusy                             // a caller's request is under way
	stateIdle                             // kept by a caller between requests
	stateUntracked
)

// connTracker is who is connected to one listener.
type connTracker struct {
	limits    Limits
	startedAt time.Time
	onLimit   func(victim *trackedConn, reason string) // closes the victim, if any; called without the lock

	mu                    sync.Mutex
	unauthenticated       *list.List // of *conn, oldest first
	idle                  *list.List // of *conn, the one that has been idle longest first
	busy                  int
	draining              bool
	unauthenticatedByAddr map[netip.Addr]int // strangers by address
	sweeper               *time.Timer        // nil while nobody has to go
	slotFreed             chan struct{}      // holds a value when a place has become free
}

func newConnTracker(limits Limits, onLimit func(*trackedConn, string)) *connTracker {
	return &connTracker{
		limits: limits, startedAt: time.Now(), onLimit: onLimit,
		unauthenticated: list.New(), idle: list.New(),
		unauthenticatedByAddr: make(map[netip.Addr]int), slotFreed: make(chan struct{}, 1),
	}
}

// What a limit does; for the log.
const (
	reasonUnauthenticated = "too many connections without credentials, the oldest is closed"
	reasonIdle            = "too many idle connections, the oldest is closed"
	reasonBusy            = "requests take up all connections, new ones wait"
)

// tryAdmit takes a newcomer in. If there is no place for it, and nobody who could
// be sent away yet, it says for how long to wait before asking again.
func (t *connTracker) tryAdmit(c *trackedConn) (wait time.Duration) {
	t.mu.Lock()
	victim, reason, wait := t.makeRoom()
	if wait <= 0 {
		c.since, c.state = time.Now(), stateUnauthenticated
		c.listElement = t.unauthenticated.PushBack(c)
		t.unauthenticatedByAddr[c.remoteAddr]++
		t.scheduleSweep()
	}
	t.mu.Unlock()
	if victim != nil || reason == reasonBusy {
		t.onLimit(victim, reason)
	}
	return max(wait, 0)
}

// makeRoom takes out whoever has to go for one more stranger, and says who that
// is, or for how long to wait for a place.
func (t *connTracker) makeRoom() (victim *trackedConn, reason string, wait time.Duration) {
	full := t.unauthenticated.Len()+t.idle.Len()+t.busy >= t.limits.Total
	switch {
	case !full && t.unauthenticated.Len() < t.limits.Unauthenticated:
		return nil, "", 0
	case t.unauthenticated.Len() >= t.limits.Unauthenticated, full && t.idle.Len() == 0 && t.unauthenticated.Len() > 0:
		if victim = t.pickUnauthenticatedVictim(evictionGrace); victim == nil {
			return nil, "", evictionGrace
		}
		reason = reasonUnauthenticated
	case t.idle.Len() > 0:
		victim, reason = oldestConn(t.idle), reasonIdle
	default:
		return nil, reasonBusy, excessTimeout // freed ends it
	}
	t.removeLocked(victim)
	return victim, reason, 0
}

// markAuthenticated notes that a request on the connection has carried right credentials.
func (t *connTracker) markAuthenticated(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == stateUnauthenticated {
		t.removeLocked(c)
		c.state = stateBusy
		t.busy++
	}
}

// markIdle notes that a request has ended and the connection is kept.
func (t *connTracker) markIdle(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == stateBusy {
		t.busy--
		c.since, c.state = time.Now(), stateIdle
		c.listElement = t.idle.PushBack(c)
		t.signalSlotFreed()
		t.scheduleSweep()
	}
}

// markBusy notes that a kept connection has brought another request.
func (t *connTracker) markBusy(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == stateIdle {
		t.removeLocked(c)
		c.state = stateBusy
		t.busy++
	}
}

// markClosed notes that the connection is closed.
func (t *connTracker) markClosed(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(c)
}

// allowsKeepAlive reports whether the connection may bring another request.
func (t *connTracker) allowsKeepAlive(c *trackedConn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.draining && (c.state == stateBusy || c.state == stateIdle)
}

// startDraining ends each connection with its next answer.
func (t *connTracker) startDraining() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.draining = true
}

// hasPendingRequests reports whether a request is under way, or may be about to come.
func (t *connTracker) hasPendingRequests() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := t.unauthenticated.Front(); e != nil; e = e.Next() {
		if c, _ := e.Value.(*trackedConn); c.evictableSince.Load() == 0 || time.Since(c.since) < drainSettleTime {
			return true
		}
	}
	if last := t.idle.Back(); last != nil {
		if c, _ := last.Value.(*trackedConn); time.Since(c.since) < drainSettleTime {
			return true
		}
	}
	return t.busy > 0
}

// removeLocked takes a connection out, wherever it stands.
func (t *connTracker) removeLocked(c *trackedConn) {
	switch c.state {
	case stateUnauthenticated:
		t.unauthenticated.Remove(c.listElement)
		if t.unauthenticatedByAddr[c.remoteAddr]--; t.unauthenticatedByAddr[c.remoteAddr] == 0 {
			delete(t.unauthenticatedByAddr, c.remoteAddr)
		}
	case stateIdle:
		t.idle.Remove(c.listElement)
	case stateBusy:
		t.busy--
	case stateUntracked:
		return
	}
	c.state = stateUntracked
	t.signalSlotFreed()
}

func (t *connTracker) signalSlotFreed() {
	select {
	case t.slotFreed <- struct{}{}:
	default: // it is known already
	}
}

// elapsedNanos is the book's time, which is never 0.
func (t *connTracker) elapsedNanos() int64 { return int64(time.Since(t.startedAt)) + 1 }

// pickUnauthenticatedVictim returns the stranger to send away, if there is one for which we have
// waited for that long, or which has its answer: one that waits for us, because
// this machine is busy, may be a caller. It is of the address that has the most
// strangers: who floods sends away its own, and an address that many callers
// share (a proxy's, loopback) is not held to a share that one caller would need.
func (t *connTracker) pickUnauthenticatedVictim(minWait time.Duration) (victim *trackedConn) {
	now, maxCount := t.elapsedNanos(), 0
	for e := t.unauthenticated.Front(); e != nil; e = e.Next() {
		c, _ := e.Value.(*trackedConn)
		evictableSince := c.evictableSince.Load()
		if n := t.unauthenticatedByAddr[c.remoteAddr]; n > maxCount && evictableSince > 0 && now-evictableSince >= int64(minWait) {
			victim, maxCount = c, n
		}
	}
	return victim
}

// scheduleSweep sees to it that whoever is too many goes when the time has come.
func (t *connTracker) scheduleSweep() {
	if t.sweeper != nil {
		return
	}
	if wait, needed := t.nextSweep(); needed {
		t.sweeper = time.AfterFunc(wait, t.evictExcess)
	}
}

// nextSweep returns when to look again, if any connection is too many.
func (t *connTracker) nextSweep() (wait time.Duration, needed bool) {
	if t.unauthenticated.Len() > t.limits.SlowUnauthenticated {
		return max(excessTimeout-time.Since(oldestConn(t.unauthenticated).since), evictionGrace), true
	}
	if t.idle.Len() > t.limits.Idle {
		return excessTimeout - time.Since(oldestConn(t.idle).since), true
	}
	return 0, false
}

// evictExcess sends away who is too many and has outstayed.
func (t *connTracker) evictExcess() {
	var unauthenticated, idle []*trackedConn
	t.mu.Lock()
	for t.unauthenticated.Len() > t.limits.SlowUnauthenticated {
		victim := t.pickUnauthenticatedVictim(0)
		if victim == nil || time.Since(victim.since) < excessTimeout {
			break
		}
		t.removeLocked(victim)
		unauthenticated = append(unauthenticated, victim)
	}
	for t.idle.Len() > t.limits.Idle && time.Since(oldestConn(t.idle).since) >= excessTimeout {
		victim := oldestConn(t.idle)
		t.removeLocked(victim)
		idle = append(idle, victim)
	}
	t.sweeper = nil
	t.scheduleSweep()
	t.mu.Unlock()
	for _, c := range unauthenticated {
		t.onLimit(c, reasonUnauthenticated)
	}
	for _, c := range idle {
		t.onLimit(c, reasonIdle)
	}
}

func oldestConn(l *list.List) *trackedConn {
	c, _ := l.Front().Value.(*trackedConn)
	return c
}
