package tokens

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/tokens/provider"
)

// othersAfter is how long a node may take to reach the provider before other nodes are
// asked: they still have most of a caller's time. It goes on connecting meanwhile.
const othersAfter = 3 * time.Second

// openFor is how long a way that is open needs no new attempt: its connection waits for the
// request.
const openFor = 4 * time.Second

// opening is an attempt to reach a provider, made once for all who wait for it.
type opening struct {
	stage atomic.Pointer[string] // what it waits for
	over  chan struct{}          // closed at its end, after which the rest is set
	err   error
	ended time.Time
}

// serves reports whether the attempt, if there is one, goes on or has succeeded a moment ago.
func (o *opening) serves() bool {
	if o == nil {
		return false
	}
	select {
	case <-o.over:
		return o.err == nil && time.Since(o.ended) < openFor
	default:
		return true
	}
}

// opener returns who is to ask for c's token: of the servers that share it, one whose way is
// open or being opened, else c.
func (c *credential) opener() *credential {
	c.manager.mu.RLock()
	defer c.manager.mu.RUnlock()
	for _, other := range c.manager.keys[c.key] {
		if other.way.Load().serves() {
			return other
		}
	}
	return c
}

// reach opens the way to the provider before anything is asked. A way that fails says so by
// the request that follows: only of one that is slow there is something to tell here.
func (c *credential) reach(ctx context.Context) error {
	o := c.attempt()
	timer := time.NewTimer(othersAfter)
	defer timer.Stop()
	select {
	case <-o.over:
		c.way.CompareAndSwap(o, nil) // the request takes what it has opened
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return waiting{*o.stage.Load(), othersAfter}.refusal(backend.Refusal{Reach: backend.NoWay, Probe: c.probe, Opening: true})
	}
}

// attempt joins the attempt to reach the provider, or begins one.
func (c *credential) attempt() *opening {
	last := c.way.Load()
	if last.serves() {
		return last
	}
	o := &opening{over: make(chan struct{}), err: backend.ErrClosed}
	o.waitFor("DNS")
	if !c.way.CompareAndSwap(last, o) {
		return c.attempt()
	}
	started := c.manager.life.Go("reach provider", func(ctx context.Context) {
		defer close(o.over)
		o.err = c.provider.Probe(o.traced(ctx))
		o.ended = time.Now()
	})
	if !started {
		close(o.over)
	}
	return o
}

func (o *opening) waitFor(stage string) { o.stage.Store(&stage) }

// traced has the attempt say what it waits for.
func (o *opening) traced(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		ConnectStart:      func(string, string) { o.waitFor("TCP") },
		ConnectDone:       func(string, string, error) { o.waitFor("the proxy") }, // unless TLS begins now
		TLSHandshakeStart: func() { o.waitFor("TLS") },
		TLSHandshakeDone:  func(tls.ConnectionState, error) { o.waitFor("the proxy") },
	})
}

// slow are what an acquisition may wait for, and what helps.
var slow = map[string]string{
	"DNS":                   netutil.SlowDNS,
	"TCP":                   "check routes, firewall and HttpProxy",
	"TLS":                   "the provider is busy, or a packet size (MTU) on the way is too small",
	"the proxy":             "the proxy takes long to connect to the provider; see its log",
	"the provider's answer": "the provider is slow; see its status page or its log. A token that comes late is used all the same",
}

// waiting is an acquisition that goes on while somebody is told that it takes long.
type waiting struct {
	what  string // a key of slow
	since time.Duration
}

// Error implements error.
func (w waiting) Error() string {
	return fmt.Sprintf("waiting for %s for %v, and going on", w.what, w.since)
}

// Unwrap makes it a timeout.
func (w waiting) Unwrap() error { return context.DeadlineExceeded }

func (w waiting) refusal(r backend.Refusal) *backend.Refusal {
	r.Code = string(provider.CodeTimeout)
	r.Err = &provider.Error{Code: provider.CodeTimeout, Reach: provider.Unreachable, Hint: slow[w.what], Err: w}
	return &r
}

// late says to a caller that has waited for long enough what the acquisition still waits
// for: here the way to the provider, or its answer to this node or another.
func (c *credential) late() error {
	stage := "the provider's answer"
	if o := c.opener().way.Load(); o.serves() {
		stage = *o.stage.Load()
	}
	return waiting{stage, backend.FlightBudget}.refusal(backend.Refusal{Reach: backend.NoAnswer})
}

// probe reaches the provider that is at work for the key now: with a renewed CA file
// it is another one. A key that is not configured any more has nothing to look for.
func (c *credential) probe(ctx context.Context) error {
	now, ok := c.manager.configured(c.key)
	if !ok {
		return nil
	}
	o := now.opener().attempt()
	select {
	case <-o.over:
		return o.err
	case <-ctx.Done():
		return ctx.Err()
	}
}
