package httpserver

import (
	"container/list"
	"net/netip"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// connState is the state of a connection in a connTracker.
type connState int

const (
	stateUnauthenticated connState = iota // no request has carried valid credentials yet
	stateBusy                             // authenticated, and a request is in progress
	stateIdle                             // authenticated, and kept alive between requests
	stateUntracked
)

// limitHandler is called when a limit is reached. With reasonBusy, c is the connection that has to
// wait. Otherwise c has been evicted, and the handler must close it.
type limitHandler func(c *trackedConn, reason string, limit int)

// connTracker tracks the connections of one listener and enforces its Limits.
type connTracker struct {
	limits    Limits
	startedAt time.Time
	onLimit   limitHandler // called without holding mu

	mu                    sync.Mutex
	unauthenticated       *list.List // of *trackedConn, oldest first
	idle                  *list.List // of *trackedConn, longest idle first
	busy                  int
	draining              bool
	unauthenticatedByAddr map[netip.Addr]int // the number of unauthenticated connections of each address
	sweeper               *time.Timer        // nil while no connection is in excess
	slotFreed             chan struct{}      // receives a value when a slot becomes free; has a buffer of one
}

func newConnTracker(limits Limits, onLimit limitHandler) *connTracker {
	return &connTracker{
		limits: limits, startedAt: time.Now(), onLimit: onLimit,
		unauthenticated: list.New(), idle: list.New(),
		unauthenticatedByAddr: make(map[netip.Addr]int), slotFreed: make(chan struct{}, 1),
	}
}

// The reasons that are logged when a limit is reached.
const (
	reasonUnauthenticated = "too many unauthenticated connections, closing the oldest"
	reasonIdle            = "too many idle connections, closing the oldest"
	reasonBusy            = "all connections are busy, new connections must wait"
)

// tryAdmit adds a new connection and returns 0, evicting another connection if necessary. If no
// slot is free and no connection may be evicted yet, it returns how long to wait before trying
// again.
func (t *connTracker) tryAdmit(c *trackedConn) (wait time.Duration) {
	t.mu.Lock()
	limit := t.limits.Total
	if t.unauthenticated.Len() >= t.limits.Unauthenticated {
		limit = t.limits.Unauthenticated
	}
	victim, reason, wait := t.makeRoom()
	if wait <= 0 {
		c.since, c.state = time.Now(), stateUnauthenticated
		c.listElement = t.unauthenticated.PushBack(c)
		t.unauthenticatedByAddr[c.remoteAddr]++
		t.scheduleSweep()
	}
	t.mu.Unlock()
	if victim != nil {
		t.onLimit(victim, reason, limit)
	} else if reason == reasonBusy {
		t.onLimit(c, reason, limit)
	}
	return max(wait, 0)
}

// makeRoom makes a slot available for one more unauthenticated connection. If it had to evict a
// connection, it returns that victim, which the caller must close. If it cannot free a slot yet, it
// returns how long to wait.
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
		return nil, reasonBusy, excessTimeout // slotFreed ends the wait early
	}
	t.removeLocked(victim)
	return victim, reason, 0
}

// markIdle records that a request has ended and its connection is kept alive.
func (t *connTracker) markIdle(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == stateBusy {
		t.busy--
		c.since, c.state = time.Now(), stateIdle
		c.listElement = t.idle.PushBack(c)
		taskgroup.Notify(t.slotFreed)
		t.scheduleSweep()
	}
}

// markBusy records that an authenticated request is in progress on the connection, if that is in the
// state from.
func (t *connTracker) markBusy(c *trackedConn, from connState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state == from {
		t.removeLocked(c)
		c.state = stateBusy
		t.busy++
	}
}

// markClosed records that the connection is closed.
func (t *connTracker) markClosed(c *trackedConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(c)
}

// allowsKeepAlive reports whether the connection may be used for another request.
func (t *connTracker) allowsKeepAlive(c *trackedConn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.draining && (c.state == stateBusy || c.state == stateIdle)
}

// startDraining makes every connection close after its next response.
func (t *connTracker) startDraining() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.draining = true
}

// hasPendingRequests reports whether a request is in progress or may be about to arrive.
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

// removeLocked stops tracking a connection, whatever its state. The caller must hold mu.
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
	taskgroup.Notify(t.slotFreed)
}

// elapsedNanos returns the tracker's age in nanoseconds. It is never 0, so that 0 can mean "unset".
func (t *connTracker) elapsedNanos() int64 { return int64(time.Since(t.startedAt)) + 1 }

// pickUnauthenticatedVictim returns the unauthenticated connection to evict, or nil. A connection
// qualifies if the server has had no work for it for at least minWait: the server is either waiting
// for the request, or has finished the response. A connection for which the server still has work
// is never picked. It may be a legitimate client that a busy machine has delayed.
//
// The victim is the oldest such connection of the address that has the most unauthenticated
// connections. A flood therefore evicts its own connections, and an address that many clients
// share, such as a proxy's or loopback, needs no fixed quota.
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

// scheduleSweep starts a timer for evictExcess if there are excess connections and no timer is
// running.
func (t *connTracker) scheduleSweep() {
	if t.sweeper != nil {
		return
	}
	if wait, needed := t.nextSweep(); needed {
		t.sweeper = time.AfterFunc(wait, t.evictExcess)
	}
}

// nextSweep reports whether there are excess connections, and how long to wait until the next one
// may be evicted.
func (t *connTracker) nextSweep() (wait time.Duration, needed bool) {
	if t.unauthenticated.Len() > t.limits.SlowUnauthenticated {
		return max(excessTimeout-time.Since(oldestConn(t.unauthenticated).since), evictionGrace), true
	}
	if t.idle.Len() > t.limits.Idle {
		return excessTimeout - time.Since(oldestConn(t.idle).since), true
	}
	return 0, false
}

// evictExcess closes the connections that exceed Limits.SlowUnauthenticated or Limits.Idle and have
// been in their state for excessTimeout.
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
		t.onLimit(c, reasonUnauthenticated, t.limits.SlowUnauthenticated)
	}
	for _, c := range idle {
		t.onLimit(c, reasonIdle, t.limits.Idle)
	}
}

func oldestConn(l *list.List) *trackedConn {
	c, _ := l.Front().Value.(*trackedConn)
	return c
}
