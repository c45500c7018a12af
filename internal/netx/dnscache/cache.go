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
	// renewTime is how long a lookup holds up those who have an earlier answer.
	renewTime = 50 * time.Millisecond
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

	mu    sync.Mutex
	pages map[string]*page
	slots chan struct{}
}

// page is what is known of a name.
type page struct {
	last []netip.AddrPort // of the last lookup that has found anything
	now  *lookup          // nil: none is under way
}

type lookup struct {
	began time.Time
	over  chan struct{} // closed when what follows is there
	found []netip.AddrPort
	err   error
}

// Find returns where a name leads, by a lookup that begins now or is under way. If that
// takes too long, or fails, it is where the name led before. What DNS does not know any more
// is forgotten.
func (b *Book) Find(ctx context.Context, name string) ([]netip.AddrPort, error) {
	now, last := b.look(name)
	patience := b.Patience
	if len(last) > 0 {
		patience = min(patience, renewTime)
	}
	timer := time.NewTimer(patience - time.Since(now.began))
	defer timer.Stop()
	select {
	case <-now.over:
		return now.found, now.err
	case <-timer.C:
	case <-ctx.Done():
	}
	if len(last) > 0 {
		return last, nil
	}
	return nil, &net.DNSError{Err: "no answer yet", Name: name, IsTimeout: true}
}

// look returns the lookup under way, or begins one, and where the name led before.
func (b *Book) look(name string) (now *lookup, last []netip.AddrPort) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pages == nil {
		b.pages, b.slots = make(map[string]*page), make(chan struct{}, maxLookups)
	}
	p := b.pages[name]
	if p == nil {
		p = &page{}
		b.pages[name] = p
	}
	if p.now == nil {
		l := &lookup{began: time.Now(), over: make(chan struct{}), err: context.Canceled}
		if !b.Go("look up", func(ctx context.Context) { b.run(ctx, name, p, l) }) {
			close(l.over)
			return l, p.last
		}
		p.now = l
	}
	return p.now, p.last
}

// run carries a lookup out.
func (b *Book) run(ctx context.Context, name string, p *page, l *lookup) {
	defer b.tell(l)
	defer b.end(p, l)
	b.slots <- struct{}{}
	defer func() { <-b.slots }()
	ctx, cancel := context.WithTimeout(ctx, LookupTime)
	defer cancel()
	l.found, l.err = b.Lookup(ctx, name)
}

// end notes what has come of a lookup.
func (b *Book) end(p *page, l *lookup) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(l.found) > 0 || l.err == nil || netutil.IsUnknown(l.err) {
		p.last = l.found
	}
	l.found = p.last
	p.now = nil
	close(l.over)
}

// tell calls Late if it is due.
func (b *Book) tell(l *lookup) {
	if b.Late != nil && len(l.found) > 0 && time.Since(l.began) >= b.Patience {
		b.Late()
	}
}
