// Package dnscache resolves host names in the background and serves the last answer while DNS is
// slow or down.
package dnscache

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

const (
	// LookupTime is enough for a lookup where DNS servers are down: resolvers ask the
	// second one after 5 s and the third after 10 s, and do so again for each search domain.
	LookupTime = 30 * time.Second
	// maxWaitIfCached is how long a lookup holds up those who have an earlier answer.
	maxWaitIfCached = 50 * time.Millisecond
	// maxLookups is how many lookups run at a time: each takes sockets, or a thread.
	maxLookups = 64
)

// Book looks names up beside those who ask, and remembers where each led last. So a DNS
// server that is down costs nobody more than a moment: whoever asks again has the answer.
type Book struct {
	// Go runs a task beside the caller, as the method of life.Group does.
	Go func(task string, run func(context.Context)) bool
	// Lookup asks DNS. Ports are zero where it does not name them.
	Lookup func(ctx context.Context, name string) ([]netip.AddrPort, error)
	// Patience is how long a lookup holds up those who have no earlier answer.
	Patience time.Duration
	// Late is called when a lookup has found something that nobody waits for any more. It may
	// be nil.
	Late func()

	mu      sync.Mutex
	entries map[string]*hostEntry
	slots   chan struct{}
}

// hostEntry is what is known of a name.
type hostEntry struct {
	lastAddrs  []netip.AddrPort // of the last lookup that has found anything
	inProgress *pendingLookup   // nil: none is under way
}

type pendingLookup struct {
	startedAt time.Time
	done      chan struct{} // closed when what follows is there
	addrs     []netip.AddrPort
	err       error
}

// Find returns where a name leads, by a lookup that begins now or is under way. If that
// takes too long, or fails, it is where the name led before. What DNS does not know any more
// is forgotten.
func (c *Book) Find(ctx context.Context, name string) ([]netip.AddrPort, error) {
	pending, last := c.joinOrStartLookup(name)
	maxWait := c.Patience
	if len(last) > 0 {
		maxWait = min(maxWait, maxWaitIfCached)
	}
	timer := time.NewTimer(maxWait - time.Since(pending.startedAt))
	defer timer.Stop()
	select {
	case <-pending.done:
		return pending.addrs, pending.err
	case <-timer.C:
	case <-ctx.Done():
	}
	if len(last) > 0 {
		return last, nil
	}
	return nil, &net.DNSError{Err: "no answer yet", Name: name, IsTimeout: true}
}

// joinOrStartLookup returns the lookup under way, or begins one, and where the name led before.
func (c *Book) joinOrStartLookup(name string) (pending *pendingLookup, last []netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, c.slots = make(map[string]*hostEntry), make(chan struct{}, maxLookups)
	}
	entry := c.entries[name]
	if entry == nil {
		entry = &hostEntry{}
		c.entries[name] = entry
	}
	if entry.inProgress == nil {
		l := &pendingLookup{startedAt: time.Now(), done: make(chan struct{}), err: context.Canceled}
		if !c.Go("look up", func(ctx context.Context) { c.runLookup(ctx, name, entry, l) }) {
			close(l.done)
			return l, entry.lastAddrs
		}
		entry.inProgress = l
	}
	return entry.inProgress, entry.lastAddrs
}

// runLookup carries a lookup out.
func (c *Book) runLookup(ctx context.Context, name string, entry *hostEntry, l *pendingLookup) {
	defer c.notifyIfLate(l)
	defer c.storeResult(entry, l)
	c.slots <- struct{}{}
	defer func() { <-c.slots }()
	ctx, cancel := context.WithTimeout(ctx, LookupTime)
	defer cancel()
	l.addrs, l.err = c.Lookup(ctx, name)
}

// storeResult notes what has come of a lookup.
func (c *Book) storeResult(entry *hostEntry, l *pendingLookup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(l.addrs) > 0 || l.err == nil || netutil.IsUnknown(l.err) {
		entry.lastAddrs = l.addrs
	}
	l.addrs = entry.lastAddrs
	entry.inProgress = nil
	close(l.done)
}

// notifyIfLate calls Late if it is due.
func (c *Book) notifyIfLate(l *pendingLookup) {
	if c.Late != nil && len(l.addrs) > 0 && time.Since(l.startedAt) >= c.Patience {
		c.Late()
	}
}
