package httpserver

import (
	"container/list"
	"net/netip"
	"sync"
	"time"
)

// standing is what is known of a connection.
type standing int

const (
	stranger standing = iota // no request on it has carried credentials
	busy                     // a caller's request is under way
	idle                     // kept by a caller between requests
	gone
)

// book is who is connected to one listener.
type book struct {
	limits Limits
	start  time.Time
	tell   func(victim *conn, why string) // closes the victim, if any; called without the lock

	mu        sync.Mutex
	strangers *list.List // of *conn, oldest first
	idle      *list.List // of *conn, the one that has been idle longest first
	busy      int
	draining  bool
	from      map[netip.Addr]int // strangers by address
	sweeper   *time.Timer        // nil while nobody has to go
	freed     chan struct{}      // holds a value when a place has become free
}

func newBook(limits Limits, tell func(*conn, string)) *book {
	return &book{
		limits: limits, start: time.Now(), tell: tell,
		strangers: list.New(), idle: list.New(),
		from: make(map[netip.Addr]int), freed: make(chan struct{}, 1),
	}
}

// What a limit does; for the log.
const (
	whyStrangers = "too many connections without credentials, the oldest is closed"
	whyIdle      = "too many idle connections, the oldest is closed"
	whyBusy      = "requests take up all connections, new ones wait"
)

// admit takes a newcomer in. If there is no place for it, and nobody who could
// be sent away yet, it says for how long to wait before asking again.
func (b *book) admit(c *conn) (wait time.Duration) {
	b.mu.Lock()
	victim, why, wait := b.makeRoom()
	if wait <= 0 {
		c.since, c.standing = time.Now(), stranger
		c.place = b.strangers.PushBack(c)
		b.from[c.from]++
		b.schedule()
	}
	b.mu.Unlock()
	if victim != nil || why == whyBusy {
		b.tell(victim, why)
	}
	return max(wait, 0)
}

// makeRoom takes out whoever has to go for one more stranger, and says who that
// is, or for how long to wait for a place.
func (b *book) makeRoom() (victim *conn, why string, wait time.Duration) {
	full := b.strangers.Len()+b.idle.Len()+b.busy >= b.limits.Total
	switch {
	case !full && b.strangers.Len() < b.limits.Strangers:
		return nil, "", 0
	case b.strangers.Len() >= b.limits.Strangers, full && b.idle.Len() == 0 && b.strangers.Len() > 0:
		if victim = b.unmissed(grace); victim == nil {
			return nil, "", grace
		}
		why = whyStrangers
	case b.idle.Len() > 0:
		victim, why = first(b.idle), whyIdle
	default:
		return nil, whyBusy, patience // freed ends it
	}
	b.remove(victim)
	return victim, why, 0
}

// trust notes that a request on the connection has carried right credentials.
func (b *book) trust(c *conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.standing == stranger {
		b.remove(c)
		c.standing = busy
		b.busy++
	}
}

// rest notes that a request has ended and the connection is kept.
func (b *book) rest(c *conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.standing == busy {
		b.busy--
		c.since, c.standing = time.Now(), idle
		c.place = b.idle.PushBack(c)
		b.free()
		b.schedule()
	}
}

// wake notes that a kept connection has brought another request.
func (b *book) wake(c *conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.standing == idle {
		b.remove(c)
		c.standing = busy
		b.busy++
	}
}

// leave notes that the connection is closed.
func (b *book) leave(c *conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(c)
}

// keeps reports whether the connection may bring another request.
func (b *book) keeps(c *conn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.draining && (c.standing == busy || c.standing == idle)
}

// drain ends each connection with its next answer.
func (b *book) drain() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.draining = true
}

// unfinished reports whether a request is under way, or may be about to come.
func (b *book) unfinished() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for e := b.strangers.Front(); e != nil; e = e.Next() {
		if c, _ := e.Value.(*conn); c.spare.Load() == 0 || time.Since(c.since) < settling {
			return true
		}
	}
	if last := b.idle.Back(); last != nil {
		if c, _ := last.Value.(*conn); time.Since(c.since) < settling {
			return true
		}
	}
	return b.busy > 0
}

// remove takes a connection out, wherever it stands.
func (b *book) remove(c *conn) {
	switch c.standing {
	case stranger:
		b.strangers.Remove(c.place)
		if b.from[c.from]--; b.from[c.from] == 0 {
			delete(b.from, c.from)
		}
	case idle:
		b.idle.Remove(c.place)
	case busy:
		b.busy--
	case gone:
		return
	}
	c.standing = gone
	b.free()
}

func (b *book) free() {
	select {
	case b.freed <- struct{}{}:
	default: // it is known already
	}
}

// now is the book's time, which is never 0.
func (b *book) now() int64 { return int64(time.Since(b.start)) + 1 }

// unmissed returns the stranger to send away, if there is one for which we have
// waited for that long, or which has its answer: one that waits for us, because
// this machine is busy, may be a caller. It is of the address that has the most
// strangers: who floods sends away its own, and an address that many callers
// share (a proxy's, loopback) is not held to a share that one caller would need.
func (b *book) unmissed(waited time.Duration) (victim *conn) {
	now, most := b.now(), 0
	for e := b.strangers.Front(); e != nil; e = e.Next() {
		c, _ := e.Value.(*conn)
		spare := c.spare.Load()
		if n := b.from[c.from]; n > most && spare > 0 && now-spare >= int64(waited) {
			victim, most = c, n
		}
	}
	return victim
}

// schedule sees to it that whoever is too many goes when the time has come.
func (b *book) schedule() {
	if b.sweeper != nil {
		return
	}
	if wait, needed := b.nextSweep(); needed {
		b.sweeper = time.AfterFunc(wait, b.sweep)
	}
}

// nextSweep returns when to look again, if any connection is too many.
func (b *book) nextSweep() (wait time.Duration, needed bool) {
	if b.strangers.Len() > b.limits.Patient {
		return max(patience-time.Since(first(b.strangers).since), grace), true
	}
	if b.idle.Len() > b.limits.Idle {
		return patience - time.Since(first(b.idle).since), true
	}
	return 0, false
}

// sweep sends away who is too many and has outstayed.
func (b *book) sweep() {
	var strangers, idle []*conn
	b.mu.Lock()
	for b.strangers.Len() > b.limits.Patient {
		victim := b.unmissed(0)
		if victim == nil || time.Since(victim.since) < patience {
			break
		}
		b.remove(victim)
		strangers = append(strangers, victim)
	}
	for b.idle.Len() > b.limits.Idle && time.Since(first(b.idle).since) >= patience {
		victim := first(b.idle)
		b.remove(victim)
		idle = append(idle, victim)
	}
	b.sweeper = nil
	b.schedule()
	b.mu.Unlock()
	for _, c := range strangers {
		b.tell(c, whyStrangers)
	}
	for _, c := range idle {
		b.tell(c, whyIdle)
	}
}

func first(l *list.List) *conn {
	c, _ := l.Front().Value.(*conn)
	return c
}
